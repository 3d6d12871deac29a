/** Creates `EventLoop.atIterationEnd` for one event loop. */
export function iterationEndQueue(nextIteration: (work: () => void) => void): (work: () => void) => void {
  let due: (() => void)[] = [];
  const runDue = () => {
    let begun = 0;
    try {
      while (begun < due.length) due[begun++]?.();
    } finally {
      due = due.slice(begun);
      if (due.length > 0) nextIteration(runDue);
    }
  };
  return (work) => {
    if (due.push(work) === 1) nextIteration(runDue);
  };
}
