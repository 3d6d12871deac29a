/**
 * A stream with an idle lifetime is kept that long after an append, not counting outages, and is deleted some time later.
 * No outage defers a fixed end.
 */
import { AgeingRecord } from "../ageing.ts";
import type { Workload } from "../app.ts";

const hourMs = 3_600_000;
/** A new leader of the catalogue keeps idle streams for up to this long. */
const graceMs = 60_000;

export default {
  start(app) {
    const { client, cluster, ledger, random, world } = app;
    let count = 0;
    app.repeat(3_000, async () => {
      const [name, idleTtlMs] = [`sessions/${count++}`, 8_000];
      for (let left = random.between(1, 3); left > 0 && !app.isQuiet; left--) {
        const record = new AgeingRecord(app, name, "idleTtlMs", idleTtlMs);
        await record.append();
        await world.sleep(random.between(0, idleTtlMs - 500));
        await record.exists();
      }
    });
    for (const pauseMaxMs of [500, 2_000, 10_000])
      app.repeat(pauseMaxMs, () => new AgeingRecord(app, `sessions/${count++}`, "idleTtlMs", 20_000).watch());
    const chat = new AgeingRecord(app, "chat", "idleTtlMs", hourMs);
    const hasChat = app.attempt(() => chat.append());
    const endMs = world.wallMs + hourMs;
    const hasOffer = app.attempt(() => client.stream("offer").create({ expiresAt: new Date(Date.now() + hourMs) }));
    return async () => {
      await app.eventually("an idle stream stays", async () => (await client.list("sessions/")).streams[0]?.name);
      if (world.wallMs > endMs) await world.sleep(cluster.faults.lastEndMs + graceMs + 10_000 - world.nowMs);
      if (await hasChat) await app.eventually("a stream can't be described", () => chat.exists().then(() => undefined));
      await app.eventually("a stream ignores its fixed end", async () => {
        const exists = (await app.describe("offer")) !== undefined;
        if (world.wallMs > endMs) return exists ? "it stays" : undefined;
        return !exists && (await hasOffer) && ledger.catalogueLosses === 0 ? "it is gone" : undefined;
      });
    };
  },
} satisfies Workload;
