/** Tests the cluster simulator itself: the cases that its checks exempt must not hide real violations. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { mayWipe } from "../../src/sim/cluster/old-disks.ts";
import { runCluster, type Stage } from "../../src/sim/cluster/run.ts";
import { variantsOf } from "../support/long.ts";
import { Director } from "./steered-runs/director.ts";
import { acknowledgedAndStarting } from "./steered-runs/executions.ts";
import { runNamed } from "./steered-runs/runs.ts";

const seeds = variantsOf([1, 2, 3, 4, 5]);

async function failuresOf(run: string, direct: (stage: Stage) => Promise<void>): Promise<(string | undefined)[]> {
  const reports = await Promise.all(seeds.map((seed) => runCluster(seed, { plan: runNamed(run).plan(seed), direct })));
  return reports.map(({ failure }) => failure?.message);
}

describe("a simulated cluster fails", () => {
  test("if a leader counts a starting voter for batches that the voter never acknowledged", async () => {
    const failures = await failuresOf("starting voter", async (stage) => {
      const { leader, follower } = await acknowledgedAndStarting(stage);
      const director = new Director(stage);
      const role = director.core(leader)?.role;
      const acknowledged = [...(role?.kind === "leader" ? role.progress : [])].find(([id]) =>
        id.startsWith(follower.id),
      );
      assert.ok(acknowledged, "the leader counts the follower");
      acknowledged[1].durable = Number.MAX_SAFE_INTEGER;
      await director.committed(leader, 5);
    });
    for (const failure of failures) assert.match(failure ?? "passed", /^invariant 6: .* commits batch/);
  });

  test("if a replica is removed during the final comparison and never returns", async () => {
    const failures = await failuresOf("cut-off leader", async (stage) => {
      const director = new Director(stage);
      const [, follower] = await director.leader();
      const process = follower?.process;
      const log = process?.driver.group(1)?.log;
      assert.ok(process && log, "the group is open");
      const selfCheck = log.selfCheck.bind(log);
      log.selfCheck = async () => {
        process.driver.closeGroup(1, "it was moved away");
        return await selfCheck();
      };
    });
    for (const failure of failures)
      assert.match(failure ?? "passed", /^invariant 12: replicas of group 1 do not converge/);
  });
});

describe("a simulated cluster passes", () => {
  test("if a leader commits batches that a voter acknowledged before its disk was lost", async () => {
    const failures = await failuresOf("starting voter", async (stage) => {
      const { leader, follower } = await acknowledgedAndStarting(stage, (node) => node.wipe());
      const director = new Director(stage);
      const end = director.core(leader)?.log.end ?? 0;
      const isCommitted = await director.until(() => (director.core(leader)?.log.commit ?? 0) >= end);
      assert.ok(isCommitted, "the leader counts the lost disk");
      follower.disk.slowness = 1;
    });
    assert.deepEqual(
      failures,
      seeds.map(() => undefined),
    );
  });
});

describe("the simulator does not wipe a disk", () => {
  test("while the leader is changing the voters", async () => {
    const failures = await failuresOf("cut-off leader", async (stage) => {
      const director = new Director(stage);
      const [leader, follower, other] = await director.leader();
      assert.ok(follower && other, "there are three nodes");
      const may = () => mayWipe(stage.world, stage.nodes, follower);
      assert.ok(await director.until(may), "a disk may be lost while nothing changes");
      director.change(leader, [leader, follower]);
      const { role } = director.core(leader) ?? {};
      assert.ok(role?.kind === "leader" && role.change, "the change is in progress");
      assert.equal(may(), false);
      assert.ok(await director.until(() => role.change === undefined), "the change ends");
    });
    assert.deepEqual(
      failures,
      seeds.map(() => undefined),
    );
  });
});

describe("a simulated cluster archives committed batches", () => {
  test("before a leader drops their files", async () => {
    const bases: unknown[] = [];
    const failures = await failuresOf("uncommitted base", async (stage) => {
      const director = new Director(stage);
      const [leader] = await director.leader();
      const log = leader.process?.driver.group(1)?.log;
      assert.ok(log, "the group is open");
      const { archive } = stage.world;
      const readCommitted = archive.readCommitted.bind(archive);
      let isHeld = true;
      archive.readCommitted = async (from, to) => {
        await director.until(() => !isHeld);
        await readCommitted(from, to);
      };
      await director.append([leader], 15);
      // A trim drops only segments that were flushed.
      for (let polls = 0; (await log.segmentBelow(log.commit.offset)) === 0; polls++) {
        assert.ok(polls < 200, "a segment is flushed");
        await director.sleep(10);
      }
      await director.trim(leader);
      const whileHeld = log.base.index;
      isHeld = false;
      bases.push({ whileHeld, hasMovedLater: await director.until(() => log.base.index > 0) });
    });
    assert.deepEqual(
      failures,
      seeds.map(() => undefined),
    );
    assert.deepEqual(
      bases,
      seeds.map(() => ({ whileHeld: 0, hasMovedLater: true })),
    );
  });
});
