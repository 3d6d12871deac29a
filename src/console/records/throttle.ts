import { pause } from "../../client/common/retry.ts";

const restMinMs = 250;
const restMaxMs = 2_000;

/** The page rests this many times as long as a rendering took, so that a slow machine has time for the user. */
const restFactor = 4;

/** Returns a function that asks for `render`. All requests during a rest lead to one rendering after it. */
export function throttled(render: () => void): () => void {
  let isWanted = false;
  let isRunning = false;
  async function run(): Promise<void> {
    isRunning = true;
    while (isWanted) {
      isWanted = false;
      const beginMs = performance.now();
      render();
      // A timer that is set in a frame's callback fires after the layout of that frame.
      await new Promise((resolve) => requestAnimationFrame(() => setTimeout(resolve)));
      await pause(Math.min(Math.max(restFactor * (performance.now() - beginMs), restMinMs), restMaxMs));
    }
    isRunning = false;
  }
  return () => {
    isWanted = true;
    if (!isRunning) void run();
  };
}
