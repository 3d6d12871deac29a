import { pause } from "../common/retry.ts";

const stepMaxMs = 40;

/** Returns a function for long work to await between its steps. It lets the thread's other work run now and then. */
export function pacer(): () => Promise<void> | undefined {
  let endMs = performance.now() + stepMaxMs;
  const resume = () => {
    endMs = performance.now() + stepMaxMs;
  };
  return () => (performance.now() < endMs ? undefined : pause(0).then(resume));
}
