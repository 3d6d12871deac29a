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
      block(500);
    }
    console.log(`done ${value}`);
  },
  { leaseMs: { crash: 1_000, crowded: 30_000 }[mode] ?? 2_000, onError: (error) => console.log(`${error}`) },
);
await tailrace.close();
