/**
 * A worker: `job-worker.ts URL STREAM MODE` prints each value that it has done and each error, until the stream ends.
 * - `block`: each job blocks the event loop. `microtask` and `timer`: the same, after awaiting such a thing.
 * - `crowded`: other code blocks the event loop nearly all the time.
 * - `crash`: the job "4" kills the process.
 */
import { connect, text } from "../../../src/client/index.ts";

const [, , url = "", stream = "", mode = ""] = process.argv;
const sleep = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms));
const block = (ms: number) => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
if (mode === "crowded") setInterval(() => block(170), 1).unref();
if (mode === "block") {
  // Bun sends requests from another thread. Other runtimes need the event loop for it.
  const send = fetch;
  globalThis.fetch = ((...call: Parameters<typeof fetch>) => sleep(0).then(() => send(...call))) as typeof fetch;
}
// These modes must never lose a lease, even on a busy machine.
const [jobMs, leaseMs] = mode === "block" || mode === "microtask" ? [1_200, 8_000] : [500, 2_000];
const tailrace = connect(url);
await tailrace.stream(stream, { codec: text }).work(
  "billing",
  async ({ value }) => {
    if (mode === "crash") {
      if (value === "4") process.kill(process.pid, "SIGKILL");
      await sleep(30);
    } else {
      if (mode === "microtask") await Promise.resolve();
      if (mode === "timer") await sleep(20);
      block(jobMs);
    }
    console.log(`done ${value}`);
  },
  { leaseMs: { crash: 3_000, crowded: 30_000 }[mode] ?? leaseMs, onError: (error) => console.log(`${error}`) },
);
await tailrace.close();
