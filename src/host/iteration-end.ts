/** Creates `EventLoop.atTurnEnd` for one event loop. */
export function turnEndQueue(nextTurn: (work: () => void) => void): (work: () => void) => void {
  let due: (() => void)[] = [];
  const runDue = () => {
    let begun = 0;
    try {
      while (begun < due.length) due[begun++]?.();
    } finally {
      due = due.slice(begun);
      if (due.length > 0) nextTurn(runDue);
    }
  };
  return (work) => {
    if (due.push(work) === 1) nextTurn(runDue);
  };
}
