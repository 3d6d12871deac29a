/** A stream that keeps moving, because its replication factor and its leader are changed. */
import type { Workload } from "../app.ts";

export default {
  start(app) {
    const { client, cluster, random } = app;
    const { name } = app.feed("moving");
    app.repeat(6_000, async () => {
      if (cluster.isStandalone) return;
      const [to] = random.shuffled(cluster.running);
      if (app.hasFewReplicas && random.chance(0.6)) {
        const settings = { replicationFactor: BigInt(random.pick([1, 1, 2, 3])) };
        await client.services.streams.updateStream({ name, settings });
      } else {
        await client.services.cluster.transferLeadership({
          what: { case: "stream", value: name },
          to: to?.nodeId ?? "",
        });
      }
    });
    return undefined;
  },
} satisfies Workload;
