// The legend of the cluster view.

// Fill the two lists of the legend inside `root`. An item is left out unless the reader `knows` its word. Return a
// function that hides the items which the picture does not have at the moment.
function writeClusterLegend(
  root,
  {
    hasOffence,
    hasInternal,
    hasPreVote,
    hasHeartbeats,
    hasWalls,
    dashed = "uncommitted",
    knows = () => true,
  },
) {
  const [ringLegend, logsLegend] = root.querySelectorAll(".stage-legend ul");
  const selectors = new Map(); // item -> what it explains
  const item = (text, selector, ...parts) => {
    const sample = draw("svg", { width: 22, height: 22, viewBox: "0 0 22 22", "aria-hidden": true });
    sample.append(...parts);
    const found = make("li", "", ...(parts.length ? [sample] : []), text);
    selectors.set(found, selector);
    return found;
  };
  const packet = (text, message) => {
    const symbol = messageSymbol({ text: "", ...message }, 11, 11);
    return item(text, `.packet[data-letter="${symbol.dataset.letter}"]`, symbol);
  };
  const box = (kind) => draw("rect", { x: 2, y: 3, width: 18, height: 16, rx: 3, class: `plain ${kind}` });
  const known = ".logs > g:not(.off) .slot";
  const present = (...items) => items.filter(Boolean);
  ringLegend.replaceChildren(
    ...present(
      knows("election timeout") &&
        item("timer", ".timer", draw("path", { d: "M11 3a8 8 0 1 1 -8 8", class: "timer" })),
      hasWalls && item("cut off", ".wall", line(0, 11, 22, 11, "wall")),
      hasPreVote && knows("pre-vote") && packet("pre-vote", { kind: "RequestPreVote" }),
      knows("requestvote") && packet("vote request", { kind: "RequestVote" }),
      knows("appendentries") && packet("append", { kind: "AppendEntries" }),
      hasHeartbeats && knows("heartbeat") && packet("heartbeat", { kind: "Heartbeat", weight: 0 }),
      knows("appendentries") && packet("accepted", { kind: "AppendEntriesReply" }),
      knows("requestvote") && packet("refused", { kind: "AppendEntriesReply", text: "refused" }),
    ),
  );
  logsLegend.replaceChildren(
    ...present(
      knows("term") && item("number: term", ".slot .term"),
      knows("committed") && item("committed", `${known} .committed`, box("committed")),
      knows("committed") && item(dashed, `${known} rect:not(.committed, .absent)`, box("")),
      knows("commit index") && item("commitIndex", "line.commit", line(11, 1, 11, 21, "commit")),
      knows("matchindex") &&
        item("matchIndex", ".match", draw("circle", { cx: 11, cy: 11, r: 4.5, class: "match" })),
      knows("nextindex") && item("nextIndex", ".next", draw("path", { d: "M11 6l7 10h-14z", class: "next" })),
      hasInternal && item("grey: internal", ".slot .plain"),
      hasOffence &&
        item(
          "offending",
          ".offending",
          draw("circle", { cx: 11, cy: 11, r: 9, class: "badge" }),
          draw("text", { x: 11, y: 16, class: "badge" }, "!"),
        ),
    ),
  );
  return () => {
    const stage = root.querySelector(".stage");
    for (const [one, selector] of selectors) one.hidden = !stage.querySelector(selector);
  };
}
