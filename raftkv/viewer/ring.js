// The ring of the cluster view. The files ring-*.js draw its parts, at the places that `ringLayout` gives.

function makeButton(element, action, trigger = "click") {
  element.setAttribute("role", "button");
  element.setAttribute("tabindex", 0);
  element.addEventListener(trigger, action);
  element.addEventListener("keydown", (event) => {
    const isPressed = event.key === "Enter" || (event.key === " " && !isShortcut(event));
    if (!isPressed) return;
    event.preventDefault();
    event.stopPropagation();
    action();
  });
}

// Redraw a member or link only if it has changed. Its first child stays, so that a click is not lost.
function redrawIfNew(item, key, label, target, parts) {
  if (item.key === key) return;
  item.key = key;
  if (item.group.hasAttribute("role")) item.group.setAttribute("aria-label", label);
  item.target ??= item.group.appendChild(target());
  item.target.replaceChildren(draw("title", {}, label));
  while (item.target.nextSibling) item.target.nextSibling.remove();
  item.group.append(...parts().flatMap((part) => [part, " "])); // assistive tools would join the words
}

// Return the `centres` and the `radius` of the members in a picture of this size.
function ringLayout(trace, width, height) {
  const { lanes } = trace;
  const count = lanes.length;
  const rotation = count % 2 === 0 ? 0.5 : 0; // an even ring has two members at the top
  const angles = lanes.map((_, lane) => (2 * Math.PI * (lane - rotation)) / count);
  const radius = clamp(Math.min(height, width * 1.1) / (count > 5 ? 13 : 10), 28, 48);

  // Put the members on a unit circle, and stretch that to fill the picture.
  const margin = radius + (height < 300 ? 29 : 36);
  const ys = angles.map((angle) => -Math.cos(angle));
  const top = Math.min(...ys);
  const span = Math.max(...ys) - top;
  const widest = Math.max(0.1, ...angles.map(Math.sin));
  // The client stands in the top left corner, which a ring of three, or a high one of five, leaves free.
  const isCornerFree = count === 3 || (count === 5 && height >= 300);
  const left = trace.client && !isCornerFree ? 90 : 0;
  const half = Math.min((width - left) / 2 - radius - 30, height * 0.7);
  const centres = angles.map((angle, lane) => {
    const x =
      (count === 1 && left ? width - radius - 30 : (width + left) / 2) + (half * Math.sin(angle)) / widest;
    if (span <= 0.01) return [x, height / 2]; // one or two members are in a row
    return [x, margin + ((ys[lane] - top) / span) * (height - 2 * margin)];
  });

  // Return the point `share` of the way between two members' rims, `aside` pixels to the right of their link.
  function along(from, to, share, aside = 0) {
    const [x1, y1] = centres[from];
    const [x2, y2] = centres[to];
    const length = Math.hypot(x2 - x1, y2 - y1) || 1;
    const ux = (x2 - x1) / length; // (ux, uy) is the link's unit vector
    const uy = (y2 - y1) / length;
    const rim = radius + 9;
    const way = rim + share * (length - 2 * rim);
    return [x1 + ux * way - uy * aside, y1 + uy * way + ux * aside];
  }

  return { lanes, height, radius, centres, along };
}

// Add the ring to `root`, and return its paint function. The arguments are as for `clusterView`.
function ringPanel(root, trace, actions) {
  const { lanes } = trace;
  const ring = draw("svg", { class: "members", role: "group", "aria-label": "Servers and links" });
  const walls = draw("g", {});
  const client = draw("g", { role: "img" });
  const packets = draw("g", {});
  root.append(ring);
  let layoutKey = "";
  let layout;
  let links;
  let members;

  // Place the members and links. Their groups outlive a repaint, so that they keep the keyboard focus.
  function arrange(width, height, canCut) {
    layout = ringLayout(trace, width, height);
    links = [];
    for (let to = 0; to < lanes.length; to++) {
      for (let from = 0; from < to; from++) {
        const link = { from, to, group: draw("g", { "data-link": `${lanes[from]}-${lanes[to]}` }) };
        if (canCut) makeButton(link.group, () => actions.onLink(lanes[from], lanes[to], link.isCut));
        links.push(link);
      }
    }
    members = lanes.map((name) => ({ group: draw("g", { "data-member": name, role: "img" }) }));
    if (actions.onMember) {
      members.forEach(({ group }, lane) => makeButton(group, () => actions.onMember(lanes[lane], group)));
    }
    const groupsOf = (items) => items.map((one) => one.group);
    ring.replaceChildren(
      ...groupsOf(links),
      walls,
      ...groupsOf(members),
      ...(trace.client ? [client] : []),
      packets,
    );
  }

  return (states, t, flights, offence) => {
    const { width, height } = sizeOfDrawing(ring, trace);
    const canCut = actions.canCut?.() ?? false;
    const wanted = [width, height, lanes, canCut, Boolean(trace.client)].join();
    if (wanted !== layoutKey) arrange(width, height, canCut);
    layoutKey = wanted;
    const cuts = trace.cuts.filter((one) => one.begin <= t && (t < one.end || one.end >= trace.end));
    const isCut = (from, to) => cuts.some((one) => one.from === from && one.to === to);
    const groups = partitionOf(lanes.length, isCut);
    for (const link of links) paintLink(layout, link, isCut, groups !== null);
    walls.replaceChildren(...drawWalls(layout, groups));
    if (trace.client) paintClient(layout, client, trace.client);
    states.forEach((state, lane) =>
      paintMember(
        layout,
        members[lane],
        lane,
        state,
        offence?.lane === lane ? (offence.sign ?? "\u26a0") : "",
      ),
    );
    packets.replaceChildren(...drawPackets(layout, flights, actions));
  };
}
