/**
 * Gives a fast machine more tests to run at a time. A slow one has no idle time, and gets none.
 * @module
 */
import { availableParallelism, cpus } from "node:os";
import { setTimeout as sleep } from "node:timers/promises";

const extraJobsMax = 3;
const sampleMs = 1_000;
/** Shares of the cores' time. The one for the whole run keeps a short pause on a slow machine from starting a long job. */
const idleMin = { sample: 0.2, run: 0.04 };

/** Takes a job from the queue whenever the cores were idle. Resolves when it takes no more, and its jobs have ended. */
export async function fillIdleTime(queue, runJob) {
  // A container sees the idle time of all the host's cores, even if a quota or an affinity keeps it from using them.
  if (availableParallelism() < cpus().length) return;
  const running = new Set();
  const first = cpuTimes();
  for (let last = first; queue.length > 0;) {
    await sleep(sampleMs);
    const now = cpuTimes();
    const idleSince = ({ idle, total }) => (now.idle - idle) / (now.total - total);
    const isIdle = idleSince(last) >= idleMin.sample && idleSince(first) >= idleMin.run;
    last = now;
    if (!isIdle || running.size === extraJobsMax || queue.length === 0) continue;
    const job = runJob(queue.shift()).finally(() => running.delete(job));
    running.add(job);
  }
  await Promise.all(running);
}

function cpuTimes() {
  const sum = (values) => values.reduce((all, value) => all + value, 0);
  const times = cpus().map((cpu) => cpu.times);
  return { idle: sum(times.map(({ idle }) => idle)), total: sum(times.flatMap(Object.values)) };
}
