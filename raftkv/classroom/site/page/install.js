// The sheet on installing raftkv, and the addresses that lead to it or to the manual.
import { addCopyButtons } from "./code.js";

const ADDRESSES = ["#install", "#drills", "#recipes"];

// Return the wheel's address for a shell. Only the browser knows where the site is.
function wheelAddress(wheel) {
  const { origin, pathname } = new URL(wheel, import.meta.url);
  return origin + pathname.replace(/[^\w./%~-]/g, (special) => `%${special.charCodeAt(0).toString(16)}`);
}

// Fill in the sheet. Return a function that follows one of ADDRESSES, and ignores any other.
export function installSheet({ wheel, drills, recipes }) {
  const sheet = at("install");
  const manualPages = { drills, recipes }; // their addresses, if the site has the manual
  for (const place of sheet.querySelectorAll(".wheel")) {
    place.textContent = wheel ? wheelAddress(wheel) : "PATH/TO/raftkv";
  }
  at("install-link").hidden = !wheel;
  at("without-wheel").hidden = Boolean(wheel);
  at("with-manual").hidden = !drills;
  at("without-manual").hidden = Boolean(drills);
  for (const [name, address] of Object.entries(manualPages)) if (address) at(name).href = address;
  addCopyButtons(sheet);

  // A link opens the sheet over its own screen, so that closing it leads back there.
  document.addEventListener("click", (event) => {
    if (!event.target.closest("a[href='#install']") || event.ctrlKey || event.metaKey) return;
    event.preventDefault();
    history.pushState(null, ""); // so that the browser's Back leaves only the sheet
    sheet.showModal();
  });
  window.addEventListener("popstate", () => sheet.close());
  sheet.addEventListener("close", () => {
    if (ADDRESSES.includes(location.hash) && !sheet.open) history.replaceState(null, "", "#");
  });
  return (address) => {
    if (!ADDRESSES.includes(address)) return;
    const page = manualPages[address.slice(1)];
    if (page) location.replace(page);
    else sheet.showModal();
  };
}
