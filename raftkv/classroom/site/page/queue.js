// The rule for input during a wait: an action is computed at its turn, from the state that the earlier ones have
// left. One that no longer fits then is refused with a notice.

// Return a function that runs a task after all those that it was given before, and resolves to the task's result.
export function createQueue() {
  let last = Promise.resolve();
  return (task) => {
    const result = last.then(task);
    last = result.catch(() => {}); // the caller gets the error
    return result;
  };
}
