/** Two workers that share keyed and delayed jobs, and sometimes fail. */
import { text } from "../../../client/index.ts";
import type { Workload } from "../app.ts";

export default {
  start(app) {
    const jobs = app.feed("jobs", { hasKeys: true });
    const done = new Set<string>();
    for (const client of [app.client, app.cluster.connect(app.random)]) {
      const options = { leaseMs: 5_000, retryDelayMs: 300, ifMissing: "wait", onError: () => {} } as const;
      const handle = async (job: { offset: number; value: string }) => {
        const value = jobs.saw(job.offset, job.value);
        await app.world.sleep(app.random.skewed(1, 3_000));
        if (!app.isQuiet && app.random.chance(0.1)) throw new Error("the job fails");
        done.add(value);
      };
      app.supervise(() => client.stream("jobs", { codec: text }).work("workers", handle, options));
    }
    return () => app.consumed("a group", jobs, done);
  },
} satisfies Workload;
