// The links between the members of the ring, and the walls of a partition.

// Return the groups that the cut links split the members into, or null unless they do just that. Each group is a
// list of neighbours on the ring, so that a straight wall can cut it off.
function partitionOf(count, isCut) {
  const all = Array.from({ length: count }, (_, lane) => lane);
  const sideOf = all.map((lane) => all.find((other) => other === lane || !isCut(lane, other)));
  const isClean = all.every((one) =>
    all.every((other) => one === other || isCut(one, other) === (sideOf[one] !== sideOf[other])),
  );
  const firsts = all.filter((lane) => sideOf[lane] !== sideOf.at(lane - 1));
  if (!isClean || firsts.length < 2 || firsts.length !== new Set(sideOf).size) return null;
  return firsts.map((first) =>
    all.map((offset) => (first + offset) % count).filter((lane) => sideOf[lane] === sideOf[first]),
  );
}

function paintLink({ lanes, along }, link, isCut, isWalled) {
  const { from, to } = link;
  const isCutForward = isCut(from, to);
  const isCutBackward = isCut(to, from);
  const isOneWay = isCutForward !== isCutBackward;
  const [source, target] = isOneWay && isCutBackward ? [to, from] : [from, to];
  link.isCut = isCutForward || isCutBackward;
  let state = link.isCut ? "cut" : "connected";
  if (isOneWay) state = `cut from ${lanes[source]} to ${lanes[target]}`;

  const wire = (begin, end) => line(...along(source, target, begin), ...along(source, target, end), "wire");
  const clickArea = () => {
    const corner = (share, aside) => along(from, to, share, aside);
    const corners = [corner(0, 11), corner(1, 11), corner(1, -11), corner(0, -11)];
    return draw("polygon", { points: corners.join(" "), class: "target" });
  };
  link.group.setAttribute("class", link.isCut ? "link cut" : "link");
  link.group.toggleAttribute("data-walled", link.isCut && isWalled);
  redrawIfNew(link, `${state} ${isWalled}`, `link ${lanes[from]}-${lanes[to]}: ${state}`, clickArea, () => {
    if (!link.isCut || isWalled) return [wire(0, 1)];
    const [x, y] = along(source, target, 0.42);
    const cross = draw("path", { d: `M${x - 7} ${y - 7}l14 14m0 -14l-14 14`, class: "break" });
    const parts = [wire(0, 0.3), wire(0.54, 1), cross];
    if (isOneWay) parts.push(draw("text", { x, y: y - 12 }, `${lanes[source]}\u2192${lanes[target]}`));
    return parts;
  });
}

// A wall crosses the two links between a group's ends and their neighbours. The largest group needs none.
function drawWalls({ lanes, along, radius }, groups) {
  const count = lanes.length;
  const wallOf = (group) => {
    const [first, last] = [group[0], group.at(-1)];
    const [before, after] = [(first + count - 1) % count, (last + 1) % count];
    const [x1, y1] = along(first, before, 0.5, count === 2 ? radius : 0);
    const [x2, y2] = along(last, after, 0.5, count === 2 ? -radius : 0);
    const overhang = 42 / (Math.hypot(x2 - x1, y2 - y1) || 1);
    const [dx, dy] = [(x2 - x1) * overhang, (y2 - y1) * overhang];
    return line(x1 - dx, y1 - dy, x2 + dx, y2 + dy, "wall");
  };
  const smaller = (groups ?? []).sort((one, other) => other.length - one.length).slice(1);
  return smaller.map(wallOf);
}
