/** How long tests wait for an expected condition. It is enough for a busy machine at half the usual speed. */
export const waitMaxMs = 90_000;

/**
 * Resolves when the condition holds.
 * @param last Describes the last observed state, for the error.
 * @throws {Error} on timeout.
 */
export async function until(holds: () => boolean | Promise<boolean>, last = () => ""): Promise<void> {
  const beginMs = performance.now();
  while (!(await holds())) {
    if (performance.now() - beginMs > waitMaxMs) throw new Error(`timed out waiting for: ${holds}\n${last()}`);
    await new Promise((resolve) => setTimeout(resolve, 10));
  }
}
