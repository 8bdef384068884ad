// The front page: a run that was recorded when the site was built, so that it moves before Python has loaded.
import { Film } from "./film.js";
import { linkTo } from "./link.js";

export function frontView({ demonstration }) {
  let isOpen = false, isPaused = matchMedia("(prefers-reduced-motion: reduce)").matches, isRunning = false;
  const takeOver = async (member) => {
    const script = film.frames.slice(0, film.position + 1).map((one) => one.move);
    location.hash = `${await linkTo("paper", script)}${member ? `/${member}` : ""}`;
  };
  const film = new Film(at("front-cluster"), { onMember: takeOver });
  film.extend({ ...demonstration, isNew: true });

  async function run() {
    at("front-pause").textContent = isPaused ? "Run" : "Pause";
    if (isRunning) return;
    isRunning = true;
    while (isOpen && !isPaused) {
      if (film.position === film.frames.length - 1) film.show(1);
      await film.step();
    }
    isRunning = false;
  }

  at("front-pause").addEventListener("click", () => {
    isPaused = !isPaused;
    run();
  });
  return {
    open() {
      isOpen = true;
      film.show(film.position || 1);
      run();
    },
    close() { isOpen = false; },
  };
}
