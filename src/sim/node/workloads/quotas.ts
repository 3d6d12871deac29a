/** Users who want more streams and more bytes than their quotas allow. In the end, all nodes report the true usage. */
import { text } from "../../../client/index.ts";
import { shareMinBytes } from "../../../stream/quotas/size-poll.ts";
import type { App, Workload } from "../app.ts";

const prefix = "users/al/";
const streamsMax = 3;
const [uploadsMaxBytes, uploadBytes] = [200_000, 60_000];

export default {
  async prepare({ client }) {
    const quota = { prefix: "users/{sub}/*", maxStreams: BigInt(streamsMax), maxBytes: 20_000n };
    await client.services.streams.setQuota({ quota });
    await client.services.streams.setQuota({ quota: { prefix: "uploads/*", maxBytes: BigInt(uploadsMaxBytes) } });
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
    upload(app);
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

/** Fills one stream through any node, so that most appends are forwarded. */
function upload(app: App): void {
  const { cluster, ledger, world } = app;
  const request = { stream: "uploads/video", records: [{ value: new Uint8Array(uploadBytes) }] };
  const allowedBytes = uploadsMaxBytes + cluster.machines.length * (shareMinBytes + uploadBytes);
  let [storedBytes, rejections] = [0, 0];
  app.repeat(1_000, async () => {
    if (rejections > 10 || ledger.losses > 0) return;
    try {
      await app.atAnyNode(({ services }) => services.log.append(request, { timeoutMs: 3_000 }));
      storedBytes += uploadBytes;
    } catch (error) {
      if (app.tolerate(error).detail?.limit?.name !== "quota_max_bytes") return;
      world.count("a quota of bytes rejected an append");
      // Each further try costs CPU, and shows less.
      rejections += 1 / cluster.machines.length;
    }
    if (storedBytes > allowedBytes && ledger.losses === 0)
      throw new Error(`a quota of bytes is exceeded\n  ${storedBytes} instead of ${uploadsMaxBytes}`);
  });
}
