/** How long tests wait for an expected condition. It is enough for a busy machine at half the usual speed. */
export const waitMaxMs = 90_000;
const pauseMaxMs = 100;

/** The waits that haven't succeeded. If a test times out during one, the expected value may never have come. */
export const unmetConditions = new Set<{ readonly what: unknown }>();

/**
 * Resolves when the condition holds.
 * @param last Describes the last observed state, for the error.
 * @throws {Error} on timeout.
 */
export async function until(holds: () => boolean | Promise<boolean>, last = () => ""): Promise<void> {
  const beginMs = performance.now();
  const condition = { what: holds };
  unmetConditions.add(condition);
  while (!(await holds())) {
    if (performance.now() - beginMs > waitMaxMs) throw new Error(`timed out waiting for: ${holds}\n${last()}`);
    await pauseInWait(beginMs);
  }
  unmetConditions.delete(condition);
}

/**
 * The pause between two checks of a condition. It grows with the wait, because a check often costs a request or a
 * process, and so slows down the servers that it waits for.
 */
export function pauseInWait(beginMs: number): Promise<void> {
  const pauseMs = Math.min(10 + (performance.now() - beginMs) / 10, pauseMaxMs);
  return new Promise((resolve) => setTimeout(resolve, pauseMs));
}
