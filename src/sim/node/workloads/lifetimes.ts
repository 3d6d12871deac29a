/** A stream with an idle lifetime is kept that long after an append, and is deleted some time later. */
import { text } from "../../../client/index.ts";
import type { Workload } from "../app.ts";

const idleTtlMs = 8_000;

export default {
  start(app) {
    const { client, ledger, random, world } = app;
    let count = 0;
    app.repeat(3_000, async () => {
      const { catalogueLosses } = ledger;
      const stream = client.stream(`sessions/${count++}`, { codec: text, idleTtlMs });
      for (let left = random.between(1, 3); left > 0 && !app.isQuiet; left--) {
        const sentAtMs = world.nowMs;
        await stream.append("in use");
        await world.sleep(random.between(0, idleTtlMs - 500));
        const isGone = (await stream.describe()) === undefined;
        const isEarly = world.nowMs < sentAtMs + idleTtlMs && ledger.catalogueLosses === catalogueLosses;
        if (isGone && isEarly) throw new Error(`a stream expires early\n  "${stream.name}"`);
      }
    });
    return () => app.eventually("an idle stream stays", async () => (await client.list("sessions/")).streams[0]?.name);
  },
} satisfies Workload;
