/**
 * Options for a test that this machine may not be able to run: `test("...", { ...unless(can, "why not") }, ...)`. The
 * reason is printed on its own line, because `bun test` doesn't show it. `npm test` repeats it at the end.
 */
export function unless(possible: boolean, reason: string): { skip?: string } {
  if (possible) return {};
  console.log(`# skip: ${reason}`);
  return { skip: reason };
}
