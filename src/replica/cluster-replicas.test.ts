import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { describe, test } from "node:test";
import { openFolder, temporaryFolder } from "../../test/support/data-folder.ts";
import { idleMachine } from "../../test/support/replica-node.ts";
import { until } from "../../test/support/until.ts";
import { present } from "../base/assert.ts";
import { localCopies } from "../cluster/recovery/local-copies.ts";
import { systemClock } from "../host/clock.ts";
import { systemHash } from "../host/hash.ts";
import { noteMaxBytes } from "../log/format/format.ts";
import type { DataFolder } from "../log/state/types.ts";
import { bootstrapVotersMax } from "../model/cluster-options.ts";
import { NoSpaceError } from "../model/disk-errors.ts";
import { TailraceError } from "../model/errors.ts";
import { defaultLimits } from "../model/limits.ts";
import { lanSettings, replicaId } from "../raft/types.ts";
import { builtInSettings } from "../stream/settings.ts";
import type { StoredStream } from "../wire/catalogue.ts";
import { decodeVoters, encodeVoters, type StoredReplica } from "../wire/checkpoint.ts";
import { creationOf } from "./checkpoints.ts";
import { ClusterReplicas, newGroup } from "./cluster-replicas.ts";
import { hexOf, replicaOf } from "./core-batch.ts";
import type { PeerNet } from "./peer-net.ts";
import { RaftDriver } from "./raft-driver.ts";
import { sharedLimits } from "./replica.ts";
import { emptyState } from "./types.ts";

const group = 1;
const state = { name: "s", settings: { version: 1, ...builtInSettings }, ...emptyState };
const silent: PeerNet = {
  open() {},
  closeSession() {},
  end() {},
  toLeader() {},
  toFollower() {},
  call() {},
  range: async () => ({ batches: new Uint8Array(0), baseIndex: 0 }),
};

const second = replicaOf(replicaId("2", "22".repeat(16), 0));

/** The replicas of a node with one stream. `instead` replaces methods of its data folder. */
async function logsOf(
  instead: (folder: DataFolder) => Partial<DataFolder>,
  others: readonly StoredReplica[] = [second],
) {
  const path = temporaryFolder();
  const own = await openFolder(path);
  const creation = creationOf(state, 0, [replicaOf(replicaId("1", hexOf(own.diskId), 0)), ...others]);
  await own.create(newGroup({ group, creation, appendTimeMicros: 1 })).made;
  const given = instead(own);
  const folder = replaced(own, { peek: (id) => own.peek(id) && (given.log ?? own.log).call(own, id), ...given });
  const broken: unknown[] = [];
  const driver = new RaftDriver({
    node: "1",
    disk: hexOf(own.diskId),
    incarnation: 1,
    folder,
    net: silent,
    clock: systemClock,
    hash: systemHash,
    random: () => 0.5,
    settings: lanSettings,
    broken: (error) => broken.push(error),
  });
  const never = () => Promise.reject(new Error("no test asks for it"));
  const callbacks = { place: () => [], endLog: never, rebuilt: () => {}, repairFailed: () => {}, left: () => {} };
  const guard = { allows: true, isCatalogueCurrent: true };
  const logs = new ClusterReplicas({
    driver,
    folder,
    isObserver: false,
    shared: sharedLimits(defaultLimits),
    isHeldElsewhere: () => guard.allows,
    ...callbacks,
  });
  Object.defineProperty(logs, "isCatalogueCurrent", { get: () => guard.isCatalogueCurrent });
  const stream = { id: group, createdMicros: 1, creation, nodes: ["1", "2"], isDeleting: false };
  return { logs, driver, stream, broken, guard, path };
}

function withCorruptLog(folder: DataFolder): Partial<DataFolder> {
  return { log: (id) => replaced(present(folder.log(id), "it was made"), { corruption: "a byte is another" }) };
}

/** A proxy of `target` with some properties replaced. */
function replaced<T extends object>(target: T, instead: Partial<NoInfer<T>>): T {
  return new Proxy(target, {
    get(_, name) {
      if (name in instead) return Reflect.get(instead, name);
      const own: unknown = Reflect.get(target, name, target);
      return typeof own === "function" ? own.bind(target) : own;
    },
  });
}

test("the longest names of all voters of a stream, and of a replacement, fit into a replica's note", () => {
  const voters = Array.from({ length: 8 }, (_, at) => ({
    ...replicaOf(replicaId(`${at}`.repeat(63), "ff".repeat(16), 0)),
    generation: 2 ** 32 - 1,
  }));
  assert.ok(encodeVoters(voters).length <= noteMaxBytes);
});

test("the longest names of all founders of a cluster fit into a replica's note", () => {
  const voters = Array.from({ length: bootstrapVotersMax }, () =>
    replicaOf(replicaId("n".repeat(63), "ff".repeat(16), 0)),
  );
  assert.ok(encodeVoters(voters).length <= noteMaxBytes);
});

describe("ClusterReplicas", () => {
  test("a group is opened again after too many open files", async () => {
    let failures = 2;
    const { logs, driver, stream, broken } = await logsOf((folder) => ({
      log: (id) => {
        const log = present(folder.log(id), "it was made");
        return replaced(log, {
          async *controlBatches(index) {
            if (failures-- > 0) throw new NoSpaceError("too many open files", "EMFILE");
            yield* log.controlBatches(index);
          },
        });
      },
    }));
    assert.ok(logs.open(stream, idleMachine));
    await until(() => driver.core.group(group) !== undefined || broken.length > 0);
    assert.deepEqual(broken, []);
    driver.stop();
  });

  test("a log whose other replicas are lost continues with this one as its sole voter", async () => {
    const { logs, driver, stream } = await logsOf(() => ({}));
    assert.ok(logs.open(stream, idleMachine));
    await until(() => driver.core.group(group) !== undefined);
    await logs.forceSoleVoter(stream);
    const log = present(driver.options.folder.log(group), "it is here");
    assert.deepEqual([decodeVoters(log.note).length, log.durableEnd.term], [1, 1_000_001]);
    driver.stop();
  });

  test("an empty log that becomes the sole voter is held throughout, also if its stream is placed elsewhere", async () => {
    const { logs, driver, stream } = await logsOf(() => ({}));
    const moved = { ...stream, nodes: ["2"] };
    await logs.leave(moved);
    const before = logs.holds(moved);
    const forcing = logs.forceSoleVoter(moved);
    const during = logs.holds(moved);
    await forcing;
    assert.deepEqual([before, during, logs.holds(moved)], [false, true, true]);
    driver.stop();
  });

  test("a recovery learns of a log before it is loaded", async () => {
    const { logs, driver, stream } = await logsOf(() => ({}));
    const copies = () => localCopies(driver, undefined, ["1"]).copies.map(({ isLed: _, ...copy }) => copy);
    assert.deepEqual(copies(), []);
    await logs.forceSoleVoter(stream);
    const closed = copies();
    assert.ok(logs.open(stream, idleMachine));
    const loading = copies();
    await until(() => driver.core.group(group) !== undefined);
    assert.equal(copies().length, 1);
    assert.deepEqual([closed, loading], [copies(), copies()]);
    driver.stop();
  });

  test("a recovery sees its chosen copy while that is resuming, even a blank one", async () => {
    const { logs, driver, stream } = await logsOf(() => ({}));
    const replica = `${driver.options.node}/${driver.options.disk}/0`;
    const chosen = { ...stream, soleVoter: { replica, endIndex: 1, number: 1 } };
    assert.ok(logs.open(stream, idleMachine));
    await until(() => driver.core.group(group) !== undefined);
    const forcing = logs.forceSoleVoter(chosen);
    const { copies } = localCopies(driver, { stream: () => chosen }, ["1"]);
    await forcing;
    assert.deepEqual(
      copies.map((copy) => [copy.replica, copy.endIndex]),
      [[replica, 1]],
    );
    driver.stop();
  });

  test("a log found corrupt at startup is rebuilt if other nodes have it, and takes no part until then", async () => {
    for (const { nodes, others, lost } of [
      { nodes: ["1", "2"], others: [second], lost: 1 },
      { nodes: ["1"], others: [], lost: 0 },
      // The stream was placed on another node, too, which has no data yet.
      { nodes: ["1", "2"], others: [], lost: 0 },
    ]) {
      let corruption: string | undefined;
      const rebuiltGroups: number[] = [];
      const { logs, stream, broken } = await logsOf(
        (folder) => ({
          log: (id) => {
            const log = present(folder.log(id), "it was made");
            return replaced(log, {
              get corruption() {
                return corruption;
              },
              async *controlBatches(index) {
                yield* log.controlBatches(index);
                corruption = "a byte is another";
                throw new TailraceError("damaged", { what: "Cannot read", why: corruption, todo: "Wait" });
              },
            });
          },
          rebuild: async (made) => {
            rebuiltGroups.push(made.group);
            return present(folder.log(made.group), "it was made");
          },
        }),
        others,
      );
      let losses = 0;
      logs.open({ ...stream, nodes }, { ...idleMachine, logClosed: () => (losses += 1) });
      await until(() => corruption !== undefined);
      await new Promise((resolve) => setImmediate(resolve));
      assert.deepEqual([losses, logs.replica(group) === undefined, broken], [lost, lost > 0, []]);
      await logs.prepare([{ ...stream, nodes }]);
      assert.equal(rebuiltGroups.length, lost);
    }
  });

  test("a log that others can't repair is rebuilt once they have all its batches, unless its replica is the only voter", async () => {
    for (const { others, isHopeless, generation } of [
      { others: [second], isHopeless: true, generation: 1 },
      { others: [second], isHopeless: false, generation: 0 },
      { others: [], isHopeless: true, generation: 0 },
    ]) {
      const { logs, driver, stream } = await logsOf(() => ({}), others);
      let losses = 0;
      assert.ok(logs.open(stream, { ...idleMachine, logClosed: () => (losses += 1) }));
      await until(() => driver.core.group(group) !== undefined);
      const found = driver.group(group);
      assert.ok(found);
      driver.repairFailed(found, { offset: 0, why: "what follows does not fit", isHopeless });
      await logs.prepare([stream]);
      assert.deepEqual([losses, driver.options.folder.log(group)?.generation], [generation, generation]);
      assert.equal(logs.replica(group) === undefined, generation > 0);
      driver.stop();
    }
  });

  test("a log that others can't repair is kept while they have no majority of intact copies", async () => {
    const { logs, driver, stream, guard } = await logsOf(() => ({}), [second]);
    logs.open(stream, idleMachine);
    await until(() => driver.core.group(group) !== undefined);
    driver.repairFailed(driver.group(group) ?? assert.fail(), { offset: 0, why: "no fit", isHopeless: true });
    for (const allows of [false, true]) {
      guard.allows = allows;
      await logs.prepare([stream]);
      assert.equal(driver.options.folder.log(group)?.generation, allows ? 1 : 0);
    }
    driver.stop();
  });

  test("a copy that a recovery may have given up is quarantined, and any other is deleted", async () => {
    const branches = [{ offset: 0, micros: 1 }];
    const kept: boolean[] = [];
    for (const replace of [
      (logs: ClusterReplicas, stream: StoredStream) => logs.discard({ ...stream, branches }),
      (logs: ClusterReplicas, stream: StoredStream) => logs.prepare([{ ...stream, branches }]),
      (logs: ClusterReplicas, stream: StoredStream) => logs.prepare([stream]),
      (logs: ClusterReplicas, stream: StoredStream) => logs.leave({ ...stream, branches }),
    ]) {
      const { logs, driver, stream, path } = await logsOf(withCorruptLog);
      await replace(logs, stream);
      assert.equal(driver.options.folder.log(group)?.generation, 1);
      kept.push(existsSync(`${path}/aside/1/groups/${group}/1/from-journal`));
      driver.stop();
    }
    assert.deepEqual(kept, [true, true, false, false]);
  });

  test("a corrupt log is kept until the catalogue shows whether its stream was recovered", async () => {
    const { logs, driver, stream, guard } = await logsOf(withCorruptLog);
    for (const isCurrent of [false, true]) {
      guard.isCatalogueCurrent = isCurrent;
      await logs.prepare([stream]);
      assert.equal(driver.options.folder.log(group)?.generation, isCurrent ? 1 : 0);
    }
    driver.stop();
  });

  test("a log is removed only after its rebuild has ended", async () => {
    const steps: string[] = [];
    let begun = () => {};
    const { logs, driver, stream } = await logsOf((folder) => ({
      log: (id) => replaced(present(folder.log(id), "it was made"), { corruption: "a byte is another" }),
      rebuild: async (made) => {
        steps.push("renewing");
        await new Promise<void>((resolve) => {
          begun = resolve;
        });
        steps.push("renewed");
        return present(folder.log(made.group), "it was made");
      },
      remove: async () => void steps.push("removed"),
    }));
    const prepared = logs.prepare([stream]);
    const removed = logs.remove(group);
    await new Promise((resolve) => setImmediate(resolve));
    begun();
    await Promise.all([prepared, removed]);
    assert.deepEqual(steps, ["renewing", "renewed", "removed"]);
    driver.stop();
  });

  test("a log that is removed before its rebuild no longer keeps the core from learning that other groups are deleted", async () => {
    const { logs, driver, stream } = await logsOf((folder) => ({
      log: (id) => replaced(present(folder.log(id), "it was made"), { corruption: "a byte is another" }),
      remove: async () => {},
    }));
    assert.equal(logs.open(stream, idleMachine), undefined);
    logs.known(group + 5);
    assert.equal(driver.core.isGone(group), false);
    await logs.remove(group);
    assert.deepEqual([driver.core.isGone(group), driver.core.isGone(group + 4)], [true, true]);
    driver.stop();
  });
});
