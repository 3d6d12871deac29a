import { setTimeout } from "node:timers/promises";
import { PermanentError } from "tailrace/client";
import { jobs, tailrace } from "./jobs.ts";

const stop = () => tailrace.close();
process.on("SIGTERM", stop).on("SIGINT", stop);

await jobs.work(
  "workers",
  async ({ value: { task, file }, deliveries, signal }) => {
    // A stand-in for real work, with two kinds of failure.
    if (!file.endsWith(".jpg")) throw new PermanentError(`${file} is not a photo`);
    if (task === "publish" && deliveries === 1) throw new Error("the site is busy");
    await setTimeout(100, undefined, { signal });
    console.log(`done: ${task} ${file}`);
  },
  {
    ifMissing: "wait",
    deadLetters: "jobs-dead",
    deliveriesMax: 5,
    handlerTimeoutMs: 60_000,
    onError: (error, offset) => console.log(`job ${offset}: ${error}`),
  },
);
