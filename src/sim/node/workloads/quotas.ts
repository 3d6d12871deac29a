/** A user who creates more streams than a quota allows. In the end, all nodes report the true usage. */
import { text } from "../../../client/index.ts";
import type { Workload } from "../app.ts";

const prefix = "users/al/";
const streamsMax = 3;

export default {
  async prepare({ client }) {
    const quota = { prefix: "users/{sub}/*", maxStreams: BigInt(streamsMax), maxBytes: 20_000n };
    await client.services.streams.setQuota({ quota });
  },
  start(app) {
    const { client, cluster, ledger, random } = app;
    const anyStream = () => client.stream(prefix + random.between(0, 2 * streamsMax), { codec: text });
    const list = async () => {
      const { streams, stale } = await client.list(prefix);
      if (streams.length > streamsMax && !stale && ledger.catalogueLosses === 0) throw new Error("a quota is exceeded");
      return streams;
    };
    for (let lane = 0; lane < 2; lane++) {
      app.repeat(3_000, () =>
        anyStream().append(".".repeat(random.skewed(1, 8_000)), { signal: AbortSignal.timeout(8_000) }),
      );
    }
    app.repeat(6_000, () => list().then(() => anyStream().delete()));
    return () =>
      app.eventually("a node reports a wrong usage", async () => {
        const streams = await list();
        const expected = `${streams.length} ${streams.reduce((bytes, { storedBytes }) => bytes + storedBytes, 0)}`;
        for (const { name, url } of cluster.running) {
          const { usage } = await cluster.through(url, ({ services }) => services.streams.getQuotaUsage({ prefix }));
          // A loss of the catalogue may take the quota with it.
          if (usage.length === 0 && (ledger.catalogueLosses > 0 || streams.length === 0)) continue;
          const reported = `${usage[0]?.streams} ${usage[0]?.storedBytes}`;
          if (reported !== expected) return `${name} reports ${reported} instead of ${expected} (streams and bytes)`;
        }
        return undefined;
      });
  },
} satisfies Workload;
