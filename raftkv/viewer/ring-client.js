// The course's client, which stands beside the ring.

// Return the arrow of a request, or of what came back. It is drawn up to `share` of its way.
function drawCall({ centres, radius }, { lane, kind, text, share }, [x, y]) {
  const [serverX, serverY] = centres[lane];
  // The way bends through the middle of the ring where a straight one would cross another member.
  const isBlocked = centres.some(([cx, cy], other) => {
    const distance =
      Math.abs((serverX - x) * (cy - y) - (serverY - y) * (cx - x)) / Math.hypot(serverX - x, serverY - y);
    return (
      other !== lane &&
      distance < radius + 12 &&
      Math.hypot(cx - x, cy - y) < Math.hypot(serverX - x, serverY - y)
    );
  });
  const around = isBlocked ? centres : [[x, y], centres[lane]];
  const [bendX, bendY] = [0, 1].map(
    (axis) => around.reduce((sum, point) => sum + point[axis], 0) / around.length,
  );
  const points = Array.from({ length: 61 }, (_, step) => {
    const [ahead, behind] = [step / 60, 1 - step / 60];
    const mix = (start, bend, end) =>
      behind * behind * start + 2 * behind * ahead * bend + ahead * ahead * end;
    return [mix(x, bendX, serverX), mix(y, bendY, serverY)];
  }).filter(
    ([px, py]) =>
      Math.hypot(px - x, py - y) > (py > y + 12 ? 50 : 26) &&
      Math.hypot(px - serverX, py - serverY) > radius + 12,
  );
  const group = draw("g", { class: `call ${kind}` });
  if (points.length < 2) return group;
  if (kind === "answer" || kind === "refusal") points.reverse();
  const covered = points.slice(0, Math.max(2, Math.round(points.length * (kind === "silence" ? 1 : share))));
  const [[lastX, lastY], [tipX, tipY]] = covered.slice(-2);
  const reach = ([px, py]) => Math.abs(Math.hypot(px - x, py - y) - 70); // the label stays close to the client
  const [labelX, labelY] = [...covered].sort((one, other) => reach(one) - reach(other))[0];
  const degrees = (Math.atan2(tipY - lastY, tipX - lastX) * 180) / Math.PI;
  const width = text.length * 9 + 12;
  const lift = Math.hypot(tipX - covered[0][0], tipY - covered[0][1]) < width + 24 && share === 1 ? 19 : 0;
  group.append(
    draw("polyline", { points: covered.join(" "), class: "way" }),
    draw("path", {
      d: "M4 0L-9 -7V7z",
      class: "head",
      transform: `translate(${tipX} ${tipY}) rotate(${degrees})`,
    }),
    draw("rect", { x: labelX - width / 2, y: labelY - lift - 11, width, height: 22, rx: 11 }),
    draw("text", { x: labelX, y: labelY - lift + 5 }, text),
  );
  return group;
}

// The client's `mood` is "misled", "spared" or "". Its `call` is its latest exchange with a member, if any.
function paintClient(layout, client, { mood, call }) {
  const { lanes, height } = layout;
  const [x, y] = [30, lanes.length === 1 ? Math.min(height / 2, 60) - 8 : 26];
  client.setAttribute("class", `client${mood ? ` is-${mood}` : ""}`);
  client.setAttribute("aria-label", call ? `client, with ${lanes[call.lane]}: ${call.text}` : "client");
  client.replaceChildren(
    ...(call ? [drawCall(layout, call, [x, y])] : []),
    draw("circle", { cx: x, cy: y - 11, r: 10, class: "figure" }),
    draw("path", { d: `M${x - 18} ${y + 20}a18 19 0 0 1 36 0z`, class: "figure" }),
    draw("text", { x, y: y + 36, class: "name" }, "client"),
  );
}
