// The messages that travel between the members of the ring.

// Return the CSS class that gives a message its colour.
function family(message) {
  if (weight(message) === 0) return "beat";
  if (/Vote|TimeoutNow/.test(message.kind)) return "vote";
  if (/^Read|Forward/.test(message.kind)) return "read";
  if (/Snapshot/.test(message.kind)) return "snap";
  return "append";
}

const isReply = (message) => message.kind.endsWith("Reply");

function letterOf(message) {
  if (isReply(message)) return /refused|no match/.test(message.text) ? "\u2717" : "\u2713";
  if (family(message) === "beat") return "H";
  return /^(?:Request|Install)?([A-Z])/.exec(message.kind)?.[1] ?? "";
}

// A request is a disc with its initial. A reply is a circle with a tick, or with a cross if it refuses. An
// arrowhead points in the direction of `angle`, in radians.
function messageSymbol(message, cx, cy, angle) {
  const letter = letterOf(message);
  const group = draw(
    "g",
    { class: `packet ${family(message)}${isReply(message) ? " reply" : ""}`, "data-letter": letter },
    undefined,
    `${message.kind}: ${message.text}`,
  );
  if (angle !== undefined) {
    group.append(
      draw("path", {
        d: "M20 0L7 -8V8z",
        transform: `translate(${cx} ${cy}) rotate(${(angle * 180) / Math.PI})`,
      }),
    );
  }
  group.append(draw("circle", { cx, cy, r: 10 }), draw("text", { x: cx, y: cy + 4.5 }, letter));
  return group;
}

// `flights` are pairs of a message and the share of its link that it has covered.
function drawPackets({ lanes, along }, flights, actions) {
  const MAX_PER_LINK = 4;
  const byLink = new Map();
  const drawn = [];
  for (const [message, share] of flights) {
    const key = `${message.from} ${message.to}`;
    const ahead = byLink.get(key) ?? [];
    if (message.from === message.to || ahead.length >= MAX_PER_LINK) continue;
    const [x1, y1] = along(message.from, message.to, 0);
    const [x2, y2] = along(message.from, message.to, 1);
    const gap = 30 / Math.hypot(x2 - x1, y2 - y1);
    const wouldOverlap = ahead.some((other) => Math.abs(other - share) < gap);
    const place = wouldOverlap ? Math.min(...ahead) - gap : share;
    byLink.set(key, [...ahead, place]);
    const symbol = messageSymbol(
      message,
      ...along(message.from, message.to, Math.max(0, place), 11),
      Math.atan2(y2 - y1, x2 - x1),
    );
    if (actions.onMessage) {
      const choose = () => actions.onMessage(message, symbol);
      symbol.setAttribute(
        "aria-label",
        `${message.kind} from ${lanes[message.from]} to ${lanes[message.to]}: ${message.text}`,
      );
      makeButton(symbol, choose, "pointerdown"); // a moving message is redrawn before a click ends
    }
    drawn.push(symbol);
  }
  return drawn;
}
