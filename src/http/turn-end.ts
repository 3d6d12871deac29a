let due: (() => void)[] = [];

/**
 * Runs `work` at the end of this turn of the event loop. Unlike with `setImmediate`, work that is added at that time
 * runs in the same turn. So one layer can collect the messages of a turn, and the next one still writes them at once.
 */
export function atTurnEnd(work: () => void): void {
  if (due.push(work) === 1) setImmediate(runDue);
}

function runDue(): void {
  let begun = 0;
  try {
    while (begun < due.length) due[begun++]?.();
  } finally {
    due = due.slice(begun);
    if (due.length > 0) setImmediate(runDue);
  }
}
