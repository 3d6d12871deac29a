/** A stream whose retention is lifted. A loss that brings the setting back must not delete its records. */
import type { Workload } from "../app.ts";

const retentionAgeMs = 10_000;

export default {
  start(app) {
    const { client, ledger, world } = app;
    let liftedAtMs = Number.POSITIVE_INFINITY;
    const lift = async () => {
      if ((await client.stream("kept").describe()) === undefined) return;
      await client.services.streams.updateStream({ name: "kept", settings: { retentionAgeS: 0n } });
      liftedAtMs = Math.min(liftedAtMs, world.wallMs);
    };
    // Large records go to a segment, where damage spares the catalogue.
    const padding = app.random.chance(0.7) ? { paddingMin: 20_000, paddingMax: 20_000 } : {};
    const kept = app.feed("kept", { count: 12, retentionAgeMs, after: lift, ...padding });
    kept.mayExpire = ({ sentAtMs }) => sentAtMs + retentionAgeMs < liftedAtMs;
    ledger.repeatSettings.push(lift);
    return undefined;
  },
} satisfies Workload;
