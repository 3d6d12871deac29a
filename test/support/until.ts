/** How long tests wait for an expected condition. It is enough for a busy machine at half the usual speed. */
export const waitMaxMs = 90_000;
const pauseMaxMs = 100;

/**
 * Resolves when the condition holds.
 * @param last Describes the last observed state, for the error.
 * @throws {Error} on timeout.
 */
export async function until(holds: () => boolean | Promise<boolean>, last = () => ""): Promise<void> {
  const beginMs = performance.now();
  while (!(await holds())) {
    if (performance.now() - beginMs > waitMaxMs) throw new Error(`timed out waiting for: ${holds}\n${last()}`);
    await pauseInWait(beginMs);
  }
}

/**
 * The pause between two checks of a condition. It grows with the wait, because a check often costs a request or a
 * process, and so slows down the servers that it waits for.
 */
export function pauseInWait(beginMs: number): Promise<void> {
  const pauseMs = Math.min(10 + (performance.now() - beginMs) / 10, pauseMaxMs);
  return new Promise((resolve) => setTimeout(resolve, pauseMs));
}
