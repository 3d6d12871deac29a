/** Consumers that lag behind a retention by age. An outage takes none of the time that they have to catch up. */
import { text } from "../../../client/index.ts";
import { AgeingRecord } from "../ageing.ts";
import type { Workload } from "../app.ts";

const retentionAgeMs = 3_600_000;
const [ofGroup, ofCursor] = ["backlog/group", "backlog/cursor"];

export default {
  async prepare({ client }) {
    for (const name of [ofGroup, ofCursor]) await client.stream(name, { codec: text, retentionAgeMs }).create();
    await client.services.consumers.setGroup({ stream: ofGroup, group: "late" });
    await client.stream(ofCursor).cursor("late").commit(0);
  },
  start(app) {
    const { cluster, ledger, world } = app;
    for (const name of [ofGroup, ofCursor]) {
      // The catalogue has the record of outages.
      app.feed(name, { count: 5, retentionAgeMs }).mayExpire = ({ sentAtMs }) =>
        ledger.catalogueLosses > 0 && sentAtMs + retentionAgeMs < world.wallMs;
    }
    let count = 0;
    for (const pauseMaxMs of [500, 2_000, 10_000])
      app.repeat(pauseMaxMs, () => new AgeingRecord(app, `backlog/${count++}`, "retentionAgeMs", 20_000).watch());
    app.atEnd(async () => {
      if (world.wallMs < retentionAgeMs) return;
      // Retention begins some seconds after a start.
      await world.sleep(cluster.faults.lastEndMs + 15_000 - world.nowMs);
      world.count("a backlog outlived its retention");
    });
    return undefined;
  },
} satisfies Workload;
