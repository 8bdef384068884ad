"use strict";
// The live page's connections: a stream of frames from each member that the members list.

const SILENT_SECONDS = 2.5;
const RETRY_MILLISECONDS = 1000;
const UNREACHABLE = "is unreachable from this page";
const LOOPBACK = /^https?:\/\/(127\.|localhost\b|\[::1\])/;
const NEEDS_LOGIN =
  "Authentication is enabled, and this page cannot log in. Use the command line, with --user root.";

const inOrder = (a, b) => a.localeCompare(b, "en", { numeric: true });

// Follow the cluster. What changes `recording` goes through `queueUpdate`. `onNewCluster` is called when another
// cluster has taken this page's address.
function followMembers(recording, queueUpdate, onNewCluster) {
  const cluster = new Map(); // name -> see `newMember`
  let clusterId; // from the first frame, which comes from `home`
  let isStopped = false;
  let target = ""; // the member that gets the requests
  let pastNames = null; // while the page is paused: the members at the displayed step
  let windowUrls = ""; // the URLs for which the newest iframe was opened
  let allowedHosts = []; // the schemes and hosts that it may connect to, on any port

  // `about` and `applied` are what the member has reported, last at the time `seen`. `source` is its open stream,
  // and `refusal` the error with which it has last refused one.
  const newMember = (name, urls) => ({
    name,
    urls,
    about: null,
    applied: 0,
    seen: -Infinity,
    source: null,
    refusal: null,
    connectingSince: Infinity,
  });

  // The member that served this page. Its member list decides which hosts the page may connect to; see HomePage in
  // raftkv/server/api/debug/live.py.
  const home = newMember("", [HOME_URL]);

  const names = () => [...cluster.keys()].sort(inOrder);
  const isRemoved = (one) => one.name !== "" && cluster.get(one.name) !== one;
  const isReachable = (one) => one.about !== null && one.seen > now() - SILENT_SECONDS && one.source !== null;
  const reachable = () => names().filter((name) => isReachable(cluster.get(name)));
  const hostOf = (url) => url.replace(/:\d+\/?$/, "");

  // Return whether a member runs although this page has never reached it, as behind a proxy for a single port.
  const isUnseen = (one) => one.about === null && witnessOf(one.name) !== undefined;
  const witnessOf = (name) =>
    [home, ...cluster.values()].find((one) => isReachable(one) && one.about.sees.includes(name));

  // Open an iframe whose policy allows connections to the members that `home` lists, if they have changed. Older
  // iframes stay, because they own open streams.
  function openWindow() {
    const urls = home.about.members.flatMap((one) => one.urls);
    if (windowUrls === urls.join()) return;
    windowUrls = urls.join();
    const frame = make("iframe", "");
    frame.hidden = true;
    frame.src = `${HOME_URL}/raftkv/v1/window`;
    frame.addEventListener("load", () => {
      if (frame.contentDocument) {
        requestWindow = frame.contentWindow;
        allowedHosts = urls.map(hostOf);
        return followMemberList();
      }
      frame.remove(); // the member did not respond, so this is the browser's error page
      setTimeout(() => (windowUrls = ""), RETRY_MILLISECONDS);
    });
    document.body.append(frame);
  }

  // Stream frames from a member, whose name may still be unknown. After an error, reconnect at its next URL.
  function listen(one) {
    if (isStopped) return;
    const url = `${one.urls[0]}/raftkv/v1/live`;
    const source = new requestWindow.EventSource(url);
    one.connectingSince = now();

    async function reconnect(needsReason) {
      const wasOpen = one.source !== null;
      source.close();
      one.source = null;
      one.connectingSince = Infinity;
      one.urls.push(one.urls.shift());
      if (isRemoved(one) && one !== home) return;
      if (target === one.name && wasOpen) setTarget(reachable()[0] ?? one.name);
      markUnreachable(one);
      one.refusal = needsReason ? await refusalAt(url) : null;
      markUnreachable(one);
      setTimeout(() => listen(one), RETRY_MILLISECONDS);
    }

    source.onmessage = (event) => {
      if (isStopped || (isRemoved(one) && one !== home)) return source.close();
      const frame = JSON.parse(event.data);
      const id = frame.about?.cluster ?? clusterId; // only the first frame of a stream has it
      clusterId ??= id;
      if (id !== clusterId) {
        reconnect(false); // the member of this page's cluster is not there
        if (one === home) onNewCluster();
        return;
      }
      const isFirst = one.source === null;
      one.source = source;
      onFrame(one, frame);
      if (isFirst && !cluster.get(target)?.source) setTarget(one.name);
    };
    source.onerror = () => reconnect(true);
  }

  // An EventSource does not say why it has failed, so ask again. Resolves to null unless the member refuses.
  async function refusalAt(url) {
    try {
      const answer = await respond(url, { signal: within(SILENT_SECONDS) });
      await answer.body.cancel();
      return null;
    } catch (error) {
      return error instanceof Refusal ? error : null;
    }
  }

  function markUnreachable(one) {
    if (one.name === "" || isRemoved(one)) return;
    const isRunning = isUnseen(one) || one.refusal !== null;
    queueUpdate(() => recording.markUnreachable(one.name, isRunning ? "unseen" : "down", UNREACHABLE));
  }

  function onFrame(one, frame) {
    one.about = { ...one.about, ...frame.about };
    one.seen = now();
    one.refusal = null;
    one.applied = frame.set?.applied ?? one.applied;
    if (cluster.get(one.name) !== one) {
      one.name = one.about.name;
      cluster.set(one.name, one);
      writeTargets();
    }
    recording.syncClock(one.name, frame.t);
    followMemberList();
    if (one === home) openWindow();
    queueUpdate(() => recording.addFrame(one.name, frame));
  }

  // Follow the member list of the member that has applied the most, since one that is cut off has an old list. A
  // removed member stays for as long as it runs.
  function followMemberList() {
    const [newest] = [...cluster.values()].filter(isReachable).sort((a, b) => b.applied - a.applied);
    if (!newest) return;
    const listed = newest.about.members.map(({ name }) => name).sort(inOrder);
    const added = listed.filter((name) => !cluster.has(name));
    const removed = [...cluster.values()].filter((one) => !listed.includes(one.name) && !isReachable(one));
    if (added.length) queueUpdate(() => recording.addMembers(listed));
    for (const name of added) cluster.set(name, newMember(name, []));
    for (const one of removed) {
      cluster.delete(one.name);
      queueUpdate(() => recording.remove(one.name));
    }
    if (added.length || removed.length) writeTargets();
    for (const { name, urls } of newest.about.members) followUrls(cluster.get(name), urls);
  }

  // Connect to a member once the page may. It can return at other URLs.
  function followUrls(one, listed) {
    const urls = listed.filter((url) => allowedHosts.includes(hostOf(url)));
    const areKnown = urls.every((url) => one.urls.includes(url));
    if (one === home || one.source || areKnown) return;
    const isNew = one.urls.length === 0;
    one.urls = urls;
    if (isNew) listen(one);
  }

  // Mark the members from which no error will come. A paused process accepts connections and keeps them open, but
  // sends nothing. Silence from the start shows that only on this machine: elsewhere, a firewall may be the cause.
  function markSilentMembers() {
    for (const one of cluster.values()) {
      const isIgnored = one.connectingSince < now() - SILENT_SECONDS;
      if (one.source ? !isReachable(one) : isIgnored && LOOPBACK.test(one.urls[0])) {
        queueUpdate(() => recording.markUnreachable(one.name, "paused", "stopped responding"));
      } else if (!one.source && (isIgnored || (one.urls.length === 0 && allowedHosts.length > 0))) {
        markUnreachable(one);
      }
    }
  }

  const writeOptions = onlyIfNew((options) => {
    at("asked").replaceChildren(...options.map((name) => make("option", "", name)));
  });

  // Write the menu "via". At a past step, what happens in the present does not change its choice.
  function writeTargets() {
    if (!cluster.has(target)) target = names()[0] ?? "";
    const options = isStopped ? [] : (pastNames ?? names());
    const wanted = pastNames ? at("asked").value : target;
    writeOptions(options.join(), options);
    if (options.includes(wanted) && at("asked").value !== wanted) at("asked").value = wanted;
  }

  function setTarget(name) {
    if (cluster.has(name)) target = name;
    writeTargets();
  }

  // Return why the page does not show all members, or "".
  function problem() {
    if (isRemoved(home)) return `${home.name} was removed. To send requests, open another member's page.`;
    const { name, refusal } = [home, ...cluster.values()].find((one) => one.refusal) ?? {};
    if (refusal?.message === PROXY_ADVICE) return PROXY_ADVICE;
    if (refusal && /authenticat|user name is empty|permission denied/.test(refusal.message)) {
      return NEEDS_LOGIN;
    }
    if (refusal) return `${name || "The member"} refuses this page, which keeps trying: ${refusal.message}`;
    const unseen = names().filter((one) => isUnseen(cluster.get(one)) && recording.stateOf(one) === "unseen");
    if (unseen.length === 0) return "";
    return (
      `This is the view of ${reachable().join(", ")} only. ${witnessOf(unseen[0]).name} is connected to ` +
      `${unseen.join(", ")}, which this page cannot reach.`
    );
  }

  // Return the commands that end the faults, and that bring back the absent members if they are needed.
  function cures(needsMembers) {
    const inState = (state) =>
      names().filter((name) => recording.stateOf(name) === state && !recording.isCrashed(name));
    const commands = Object.entries({ resume: inState("paused"), restart: inState("down") })
      .filter(([, absent]) => needsMembers && absent.length > 0)
      .map(([command, absent]) => [command, ...absent].join(" "));
    const { cuts, spans } = recording.trace;
    return [...cuts, ...spans].some((fault) => fault.open) ? [...commands, "heal"] : commands;
  }

  // Return what members wait for, in their own words (raftkv/server/node/waiting.py), and what helps; or "". A
  // member that has caught up is named only if no member has a majority, because the ring shows any other fault.
  function waitText() {
    const reporting = reachable().map((name) => cluster.get(name).about);
    const lacksMajority = ({ wait }) => wait?.state === "no majority";
    const waiting = reporting.filter((one) => one.wait && (!one.caught_up || reporting.every(lacksMajority)));
    if (waiting.length === 0) return "";
    const sentences = [...Map.groupBy(waiting, ({ wait }) => wait.awaited)].map(([awaited, group]) => {
      const subject = group.map(({ name }) => name).join(", ");
      return `${group.length > 1 ? "Each of " : ""}${subject} is waiting for ${awaited}.`;
    });
    const commands = cures(waiting.some(lacksMajority)).map((command) => `${PROGRAM} ${command}`);
    if (commands.length > 0) sentences.push(`In a local cluster, go on with: ${commands.join("; ")}`);
    return sentences.join(" ");
  }

  // Without a member to ask, no request reaches a new cluster.
  function stop() {
    isStopped = true;
    for (const one of cluster.values()) one.source = null;
    writeTargets();
  }

  at("asked").addEventListener("input", () => setTarget(at("asked").value));
  listen(home);
  setInterval(markSilentMembers, 500);
  return {
    names,
    reachable,
    problem,
    waitText,
    target: () => target,
    setTarget,
    showPast(past) {
      pastNames = past;
      writeTargets();
    },
    stop,
    get: (name) => cluster.get(name),
    urlOf: (name) => cluster.get(name)?.urls[0],
    about: (name) => cluster.get(name)?.about,
    isConnected: (name) => Boolean(cluster.get(name)?.source), // also true of a paused member
  };
}
