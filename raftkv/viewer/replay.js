// The members' states after each step of a viewer document, and the messages in flight at a time.

const CHECKPOINT_EVERY = 200;
const INITIAL_STATE = {
  state: "",
  role: "",
  term: 0,
  vote: "",
  leader: "",
  commit: 0,
  applied: 0,
  durable: 0,
  first: 1,
  last: 0,
  snapshot: 0,
  granted: [],
};
const isMember = ({ state, isToCome }) => state !== "removed" && !isToCome;
const copied = (states) => states.map((one) => ({ ...one, log: new Map(one.log) }));

// Replays a document's steps. `invalidate(from)` must be called when the steps from number `from` on change.
function replayOf({ lanes, added = [], steps, messages, entries }) {
  const initialStates = () =>
    lanes.map((_, lane) => ({ ...INITIAL_STATE, isToCome: added.includes(lane), log: new Map() }));
  let checkpoints = [initialStates()];
  let cached = null;

  function apply(states, step) {
    if (step.lane === null) return;
    const state = states[step.lane];
    const { last, term, role } = state;
    const message = messages[step.message];
    Object.assign(state, step.set, { isToCome: false });
    state.hasLog ||= step.set?.last !== undefined; // a node in another language may not report its log
    // `granted` has the lanes whose votes have reached this member since its role or term last changed.
    if (state.term !== term || state.role !== role) state.granted = [];
    if (message?.kind === "RequestVoteReply" && message.text === `term ${state.term}, granted`) {
      state.granted = [...state.granted, message.from];
    }
    for (const entry of step.add ?? []) state.log.set(indexOfEntry(entries[entry]), entry);
    if (state.last < last) {
      for (const index of state.log.keys()) if (index > state.last) state.log.delete(index);
    }
  }

  // Return the member states after step `number`, or the initial states for -1. Callers must not change them.
  function statesAfter(number) {
    if (cached?.number === number) return cached.states;
    const passed = Math.floor((number + 1) / CHECKPOINT_EVERY);
    while (checkpoints.length <= passed) {
      const states = copied(checkpoints.at(-1));
      const from = (checkpoints.length - 1) * CHECKPOINT_EVERY;
      for (let i = from; i < from + CHECKPOINT_EVERY; i++) apply(states, steps[i]);
      checkpoints.push(states);
    }
    const states = copied(checkpoints[passed]);
    for (let i = passed * CHECKPOINT_EVERY; i <= number; i++) apply(states, steps[i]);
    cached = { number, states };
    return states;
  }

  function invalidate(from) {
    cached = null;
    checkpoints = checkpoints.slice(0, Math.floor(from / CHECKPOINT_EVERY) + 1);
    if (checkpoints[0].length !== lanes.length) checkpoints = [initialStates()];
  }

  // Return the last step at or before time `t`, but no later than step `limit`.
  function stepAt(t, limit) {
    let number = limit;
    while (number > 0 && steps[number].t > t) number--;
    return number;
  }

  // Return the messages in flight at time `t`, each with the share of its link that it has covered. A lost
  // message gets less than halfway. `received` is included although it has just arrived.
  function flightsAt(t, minWeight, received) {
    return messages.flatMap((one) => {
      if (one === received) return [[one, 0.92]];
      const end = one.arrived ?? one.lost ?? Infinity;
      if (weight(one) < minWeight || one.sent > t || end <= t) return [];
      const share = end === Infinity ? 0.5 : (t - one.sent) / (end - one.sent);
      const reach = one.arrived === undefined ? 0.3 : 0.82;
      return [[one, 0.1 + share * reach]];
    });
  }

  return { statesAfter, invalidate, stepAt, flightsAt };
}
