/**
 * A process is killed under load, with flushes, truncations, installations, trims and deletions in progress. It is then
 * killed repeatedly during recovery, 20 times in total. The final start must find every acknowledged batch.
 */
import assert from "node:assert/strict";
import { test } from "node:test";
import { temporaryFolder } from "../support/data-folder.ts";
import { RestartedFolder } from "./support/kill-cycles.ts";
import type { Change, LoadOrders } from "./support/said.ts";

const runs = 10;
/** Maximum number of appends before a process is killed. */
const appendsMax = 600;
/** Maximum number of kills during the recovery that follows. */
const killsMax = 5;
/** A recovery is killed within this many microseconds, which is roughly how long it takes. */
const withinMicros = 60_000;
const metAtLeast = 10;

/** Truncations need uncommitted batches and trims need committed ones, so each test uses only one of the two. */
const changes: readonly { name: string; changes: readonly Change[] }[] = [
  { name: "truncations, deletions and installations", changes: ["cut", "cut", "install", "remove"] },
  { name: "trims and installations", changes: ["trim", "install"] },
];

for (const { name, changes: made } of changes) {
  test(`kill -9 during recovery, after ${runs} runs with ${name}`, { timeout: 180_000 }, async () => {
    const load: LoadOrders = {
      ...{ groups: 60, busyGroups: 30, inFlight: 40, payloadBytes: { from: 20, to: 3_000 }, largeOneIn: 40 },
      ...{ segmentMaxBytes: 80_000, unflushedMaxBytes: 40_000, changes: made },
      // This many changes can occasionally use up the journal's reserved space. A change is then rejected and retried.
      changesAfterRejections: 0,
    };
    const restarted = new RestartedFolder("recovery", temporaryFolder());
    const { random } = restarted;
    let [kills, met] = [0, 0];
    for (let number = 0; number < runs; number++) {
      const appends = random.between(1, appendsMax);
      let acked = 0;
      const { how } = await restarted.run(load, (report) => {
        if (report[0] === "acked") acked += 1;
        return acked === appends ? 0 : undefined;
      });
      assert.equal(how, "SIGKILL");
      for (let again = random.between(1, killsMax); again > 0; again--) {
        const after = random.between(0, withinMicros);
        const { underWay } = await restarted.run(undefined, (report) => (report[0] === "opening" ? after : undefined));
        kills++;
        if (underWay.has("opening")) met++;
      }
    }
    await restarted.end();
    console.log(
      `recovery: ${restarted.ledger.acknowledged} batches acknowledged; ${met} of ${kills} kills landed within a recovery`,
    );
    assert.ok(met >= metAtLeast, `only ${met} of ${kills} kills landed within a recovery`);
  });
}
