import assert from "node:assert/strict";
import * as fs from "node:fs";
import { describe, test } from "node:test";
import { openFolder, temporaryFolder } from "../../test/support/data-folder.ts";
import { endSegments } from "../../test/support/end-segments.ts";
import {
  anyState,
  batchesOf,
  gate,
  group,
  HandClock,
  idleMachine,
  makeLog,
  oneBatch,
  ReplicaNode,
  records,
  SilentNet,
  second,
  spoil,
  third,
  until,
} from "../../test/support/replica-node.ts";
import { AssertionError, present } from "../base/assert.ts";
import { joinBytes } from "../base/bytes.ts";
import { systemHash } from "../host/hash.ts";
import type { GroupLog, Proposal } from "../log/state/types.ts";
import { BatchKind } from "../model/batch.ts";
import { NoSpaceError } from "../model/disk-errors.ts";
import { TailraceError } from "../model/errors.ts";
import { defaultLimits } from "../model/limits.ts";
import { upstreamOf } from "../raft/group.ts";
import type { Hello } from "../raft/inputs.ts";
import { type Batch, lanSettings, replicaId } from "../raft/types.ts";
import { encodeCheckpoint, encodeLeaderChange } from "../wire/checkpoint.ts";
import { controlKinds } from "../wire/control-kinds.ts";
import { coreBatch, hexOf, replicaOf } from "./core-batch.ts";
import { RaftDriver } from "./raft-driver.ts";
import { Replica, sharedLimits } from "./replica.ts";
import type { ReplicaGroup } from "./replica-group.ts";
import type { FailedRepair } from "./types.ts";

function replicaOfGroup(consensus: ReplicaGroup, isComplete = false): Replica {
  return new Replica({ consensus, machine: idleMachine, shared: sharedLimits(defaultLimits), isComplete });
}

/** A checkpoint from a log that the second replica leads. */
async function checkpointOfSecond(): Promise<Batch> {
  const leaderFolder = await openFolder(temporaryFolder());
  const leaderLog = await makeLog(leaderFolder, [second]);
  const state = () => encodeCheckpoint({ ...anyState, voters: [replicaOf(second)] });
  endSegments(leaderLog, { maxBytes: 1, maxAgeMicros: Number.POSITIVE_INFINITY }, state);
  await leaderLog.append({ ...records("a"), begins: { term: 1, votedFor: replicaOf(second) } });
  await leaderLog.append(records("b"));
  const stored = await leaderLog.read({ from: { index: 1 }, belowIndex: leaderLog.end.index, maxBytes: 1 << 20 });
  return present(
    stored.map(coreBatch).find(({ before }) => before),
    "a segment begins",
  );
}

describe("RaftDriver", () => {
  test("a vote that a full disk rejected is saved together with later votes", async () => {
    let rejections = 2;
    const node = await ReplicaNode.make((log) => ({
      save: (promised) => {
        if (rejections-- > 0) return Promise.reject(new NoSpaceError("the disk is full"));
        return log.save(promised);
      },
    }));
    const vote = { kind: "vote", group, to: node.self, pre: false, last: { term: 0, end: 1 } } as const;
    node.hears({ ...vote, term: 5, from: second });
    node.hears({ ...vote, term: 6, from: third });
    await until(() => node.log.vote.term === 6);
    assert.deepEqual(node.net.calls, []);
    node.clock.passes();
    await until(() => node.net.calls.length === 2);
    assert.equal(node.core.pendingSaves, 0);
    assert.deepEqual(node.log.vote, { term: 6, votedFor: replicaOf(third) });
  });

  test("a log is replaced by a checkpoint only after its floor is saved", async () => {
    const checkpoint = await checkpointOfSecond();
    const before = present(checkpoint.before, "it is a checkpoint");

    let isFull = false;
    const floors: number[] = [];
    const node = await ReplicaNode.make(
      (log) => ({
        save: (promised) => (isFull ? Promise.reject(new NoSpaceError("the disk is full")) : log.save(promised)),
        install: (bytes) => {
          floors.push(log.floor.index);
          return log.install(bytes);
        },
      }),
      {
        before: async (log) => {
          await log.append({ ...records("x"), begins: { term: 1, votedFor: replicaOf(second) } });
        },
      },
    );
    await node.followsSecond(1);
    const { index: base } = checkpoint;
    assert.equal(base, node.log.end.index, "the checkpoint has the next index, but doesn't follow this log");
    node.receives({ kind: "restart", group, term: 1, id: node.lastFetch, base, before });
    await node.fetch();
    isFull = true;
    const answer = { group, term: 1, id: node.lastFetch, commit: base + 1 };
    node.receives({ kind: "following", ...answer }, { kind: "batches", ...answer, batches: [checkpoint] });
    await node.log.read({ from: { index: 0 }, belowIndex: 1, maxBytes: 1 });
    assert.deepEqual(floors, []);
    isFull = false;
    node.clock.passes();
    await until(() => node.log.base.index === base);
    assert.deepEqual(floors, [1]);
  });

  test("a log can be replaced by a checkpoint that arrives in a Buffer", async () => {
    const checkpoint = await checkpointOfSecond();
    const { index: base } = checkpoint;
    const node = await ReplicaNode.make(() => ({}));
    await node.followsSecond(1);
    const before = present(checkpoint.before, "it is a checkpoint");
    node.receives({ kind: "restart", group, term: 1, id: node.lastFetch, base, before });
    await node.fetch();
    const answer = { group, term: 1, id: node.lastFetch, commit: base + 1 };
    const batches = [{ ...checkpoint, bytes: Buffer.from(checkpoint.bytes) }];
    node.receives({ kind: "following", ...answer }, { kind: "batches", ...answer, batches });
    await until(() => node.log.base.index === base);
  });

  test("a trim that was truncated when the log was replaced drops no files", async () => {
    const roll = { maxBytes: 1, maxAgeMicros: Number.POSITIVE_INFINITY };
    const neverRoll = { ...roll, maxBytes: Number.POSITIVE_INFINITY };
    const state = () => encodeCheckpoint({ ...anyState, voters: [replicaOf(second)] });
    /** Batches of a leader of `term`. The first `rolled` of them each begin a segment with a checkpoint. */
    const written = async (term: number, rolled: number, others: readonly Proposal[]) => {
      const log = await makeLog(await openFolder(temporaryFolder()), [second]);
      endSegments(log, roll, state);
      const change = { kind: BatchKind.leaderChange, payload: encodeLeaderChange(replicaOf(second)), recordCount: 0 };
      await log.append({ ...change, begins: { term, votedFor: replicaOf(second) } });
      for (let more = 0; more < rolled; more++) await log.append(records(`${term}`));
      endSegments(log, neverRoll, state);
      for (const other of others) await log.append(other);
      return (await log.read({ from: { index: 1 }, belowIndex: log.end.index, maxBytes: 1 << 20 })).map(coreBatch);
    };
    const anyBatch = records("z");
    const trim = {
      kind: BatchKind.trim,
      payload: controlKinds.trim.encode({ logStart: 0, baseIndex: 4 }),
      recordCount: 0,
    };
    const lost = await written(1, 2, [trim]);
    const [, checkpoint, ...kept] = await written(2, 1, [anyBatch, anyBatch, anyBatch]);
    assert.deepEqual(lost.map(({ kind }) => kind).slice(3), [BatchKind.checkpoint, BatchKind.records, BatchKind.trim]);
    const before = present(checkpoint?.before, "a segment begins");

    // The node's batch 0 is the same as in the leaders' logs, because they have the same voters.
    const node = await ReplicaNode.make(() => ({}), { voters: [second] });
    await node.followsSecond(1);
    const early = { group, term: 1, id: node.lastFetch, commit: 1 };
    node.receives({ kind: "following", ...early }, { kind: "batches", ...early, batches: lost });
    await until(() => node.log.durableEnd.index === 7);
    await node.followsSecond(2);
    node.receives({ kind: "restart", group, term: 2, id: node.lastFetch, base: 2, before });
    await node.fetch();
    const afterRestart = { group, term: 2, id: node.lastFetch, commit: 3 };
    node.receives(
      { kind: "following", ...afterRestart },
      { kind: "batches", ...afterRestart, batches: [present(checkpoint, "it is")] },
    );
    await until(() => node.log.base.index === 2);
    await node.fetch();
    const rest = { group, term: 2, id: node.lastFetch, commit: 7 };
    node.receives({ kind: "following", ...rest }, { kind: "batches", ...rest, batches: kept });
    await until(() => node.log.commit.index === 7);
    // A late error would be an unhandled rejection, and would end the process.
    await new Promise((resolve) => setTimeout(resolve, 20));
    assert.equal(node.log.base.index, 2);
    node.driver.stop();
  });

  test("a leader steps down and checks its log when an append finds corruption", async () => {
    const words = { what: "Cannot append", why: "the log is damaged", todo: "Wait" };
    let checks = 0;
    const node = await ReplicaNode.make(
      (log) => ({
        append: (batch) =>
          batch.kind === BatchKind.records ? Promise.reject(new TailraceError("damaged", words)) : log.append(batch),
        selfCheck: async () => {
          checks += 1;
          return { index: 0 };
        },
      }),
      { isAlone: true },
    );
    node.replica.requestLeader();
    await until(() => node.core.role.kind === "leader");
    await assert.rejects(node.replica.append(records("a")), { reason: "damaged" });
    await until(() => node.core.repairing);
    assert.equal(node.core.role.kind, "follower");
    assert.equal(checks, 1);
    node.driver.stop();
  });

  test("a read for a follower is repeated if it failed but the log proves intact", async () => {
    const words = { what: "Cannot read", why: "batch 1 is damaged", todo: "Wait" };
    let failures = 0;
    const node = await ReplicaNode.make((log) => ({
      read: (request) => {
        if (!request.unsynced || failures > 0) return log.read(request);
        failures += 1;
        return Promise.reject(new TailraceError("damaged", words));
      },
    }));
    await node.wins();
    node.replica.requestLeader();
    await until(() => node.log.durableEnd.index === 2);
    const hello: Hello = { from: "2", disk: "22".repeat(16), incarnation: 1, number: 1 };
    const { term, digest } = present(
      (await node.log.read({ from: { index: 0 }, belowIndex: 1, maxBytes: 1 }))[0],
      "it is",
    );
    const place = { next: 1, before: { term, digest }, durable: 1, credit: 1 << 20 };
    const position = { ...place, committedOnly: false, leaving: false };
    node.driver.accepted(hello);
    node.driver.fromFollower(hello, [{ kind: "fetch", group, term: 1, id: 1, replica: second, ...position }]);
    await until(() => node.net.answered.some(({ kind }) => kind === "batches"));
    assert.equal(failures, 1);
    node.driver.stop();
  });

  for (const [size, bytes] of [
    ["small", 1],
    ["large", 900_000],
  ] as const) {
    test(`a ${size} batch reaches the follower if applying it steps the core, as a policy does`, async () => {
      const node = await ReplicaNode.make(() => ({}));
      const { driver, replica, log, net } = node;
      await node.wins();
      replica.requestLeader();
      await until(() => log.durableEnd.index === 2);
      const hello: Hello = { from: "2", disk: "22".repeat(16), incarnation: 1, number: 1 };
      const position = { next: 2, before: log.end, durable: 2, credit: 1 << 20, committedOnly: false, leaving: false };
      driver.accepted(hello);
      driver.fromFollower(hello, [{ kind: "fetch", group, term: 1, id: 1, replica: second, ...position }]);
      const apply = replica.apply.bind(replica);
      replica.apply = (...batch) => {
        apply(...batch);
        driver.submit({ kind: "known", below: 0 });
      };
      await log.append(records("a".repeat(bytes)));
      await until(() => net.answered.some(({ kind }) => kind === "batches"));
      driver.stop();
    });
  }

  test("a truncation that finds corruption completes after the repair", async () => {
    const path = temporaryFolder();
    const node = await ReplicaNode.make(() => ({}), { path });
    await node.wins();
    // Large batches are written to a segment at once.
    const lost = ["a", "b"].map((text) => node.replica.append(records(text.repeat(300_000))));
    for (const one of lost) one.catch(() => {});
    await until(() => node.log.durableEnd.index === 4);
    const stored = (await node.log.read({ from: { index: 2 }, belowIndex: 4, maxBytes: 1 << 20 })).map(coreBatch);
    const files = fs.readdirSync(path, { recursive: true, encoding: "utf8" }).map((name) => `${path}/${name}`);
    const segment = files.find((file) => file.endsWith(".log") && fs.readFileSync(file).includes("aaaa"));
    spoil(present(segment, "it is in a segment"), "aaaa");

    const vote = { kind: "vote", group, to: node.self, pre: false, last: { term: 1, end: 9 } } as const;
    node.hears({ ...vote, term: 2, from: second });
    await node.followsSecond(2);
    node.receives({ kind: "diverged", group, term: 2, id: node.lastFetch, atTerm: 1, end: 3 });
    await until(() => node.core.repairing);
    // No other node has the batches at first.
    node.clock.passes();
    node.net.batches = joinBytes(stored.map(({ bytes }) => bytes));
    await until(() => {
      node.clock.passes();
      return !node.core.repairing;
    });
    assert.equal(node.replica.changing, 0);
    assert.equal(node.log.end.index, 3);
    assert.equal(await node.log.selfCheck(), undefined);

    node.net.said.length = 0;
    await node.followsSecond(2);
    node.receives({ kind: "following", group, term: 2, id: node.lastFetch, commit: 3 });
    assert.equal(node.core.log.commit, 3);
    node.driver.stop();
  });

  test("a replica whose truncation waits for disk space doesn't lead", async () => {
    let isFull = false;
    const node = await ReplicaNode.make((log) => ({
      truncateSuffix: (index, note) =>
        isFull ? Promise.reject(new NoSpaceError("the disk is full")) : log.truncateSuffix(index, note),
    }));
    await node.wins();
    for (const text of ["a", "b"]) node.replica.append(records(text)).catch(() => {});
    await until(() => node.log.durableEnd.index === 4);
    const vote = { kind: "vote", group, to: node.self, pre: false, last: { term: 1, end: 9 } } as const;
    node.hears({ ...vote, term: 2, from: second });
    await node.followsSecond(2);
    isFull = true;
    node.receives({ kind: "diverged", group, term: 2, id: node.lastFetch, atTerm: 1, end: 3 });
    await until(() => node.core.log.end === 3);
    await node.wins();
    node.replica.requestLeader();
    await until(() => node.core.role.kind === "follower");
    assert.equal(node.log.end.index, 4);
    isFull = false;
    node.clock.passes();
    await until(() => node.replica.changing === 0);
    assert.equal(node.log.end.index, 3);
    await node.wins();
    node.replica.requestLeader();
    await until(() => node.log.durableEnd.index === 4);
    assert.equal(node.core.role.kind, "leader");
    assert.equal(node.core.log.end, 4);
    node.driver.stop();
  });

  test("a repair ends when other replicas report that they have trimmed the corrupt part", async () => {
    const node = await ReplicaNode.make(() => ({ selfCheck: async () => ({ index: 0 }) }));
    const seen: string[] = [];
    node.replica.onRole(() => seen.push(node.core.repairing ? "repairing" : "whole"));
    node.replica.logFailed(new TailraceError("damaged", { what: "Cannot read", why: "it is damaged", todo: "Wait" }));
    await until(() => node.core.repairing);
    // The other nodes have neither the corrupt part nor a later base yet, so they are asked again.
    node.clock.passes();
    assert.equal(node.core.repairing, true);
    node.net.baseIndex = 1;
    await until(() => {
      node.clock.passes();
      return !node.core.repairing;
    });
    assert.ok(seen.includes("repairing"));
    await node.followsSecond(1);
    node.driver.stop();
  });

  for (const { complete, isHopeless } of [
    { complete: ["2", "3"], isHopeless: true },
    // Batches that only this replica and a lost leader have may still be committed.
    { complete: ["2"], isHopeless: false },
  ]) {
    const has = complete.length === 2 ? "have" : "lack";
    test(`a failed repair is reported, and says that the other replicas ${has} the whole log`, async () => {
      const node = await ReplicaNode.make(() => ({ selfCheck: async () => ({ index: 0 }) }));
      node.net.range = async (to, _group, _from, maxBytes) => {
        const isEmpty = maxBytes === 1 && !complete.includes(to);
        return { batches: new Uint8Array(isEmpty ? 0 : 300), baseIndex: 0 };
      };
      const failures: FailedRepair[] = [];
      node.replica.driver.repairFailed = (_, failed) => failures.push(failed);
      node.replica.logFailed(new TailraceError("damaged", { what: "Cannot read", why: "it is damaged", todo: "Wait" }));
      await until(() => {
        node.clock.passes();
        return failures.length > 0;
      });
      const [failed] = failures;
      assert.deepEqual([failed?.offset, failed?.isHopeless], [0, isHopeless]);
      assert.match(failed?.why ?? "", /^[23]: Batch 0 of group 1 is rejected: /);
      node.driver.stop();
    });
  }

  test("a repair ends only when earlier batches are on disk", async () => {
    let isWriting = false;
    const node = await ReplicaNode.make((log) => ({
      selfCheck: async () => ({ index: 0 }),
      headers: async function* (index) {
        if (!isWriting) yield* log.headers(index);
      },
    }));
    isWriting = true;
    node.net.baseIndex = 1;
    node.replica.logFailed(new TailraceError("damaged", { what: "Cannot read", why: "it is damaged", todo: "Wait" }));
    await until(() => node.core.repairing);
    for (let i = 0; i < 10; i++) {
      node.clock.passes();
      await new Promise((resolve) => setTimeout(resolve, 1));
    }
    assert.equal(node.core.repairing, true);
    isWriting = false;
    await until(() => {
      node.clock.passes();
      return !node.core.repairing;
    });
    await node.followsSecond(1);
    node.driver.stop();
  });

  test("a repair stops when its log is removed", async () => {
    const node = await ReplicaNode.make(() => ({ selfCheck: async () => ({ index: 0 }) }));
    node.replica.logFailed(new TailraceError("damaged", { what: "Cannot read", why: "it is damaged", todo: "Wait" }));
    await until(() => node.core.repairing);
    node.driver.closeGroup(group);
    await node.driver.options.folder.remove(group);
    // A late error would be an unhandled rejection, and would end the process.
    for (let i = 0; i < 10; i++) {
      node.clock.passes();
      await new Promise((resolve) => setTimeout(resolve, 1));
    }
    assert.equal(node.driver.group(group), undefined);
  });

  test("an ended replica rejects requests at once", async () => {
    const node = await ReplicaNode.make(() => ({}), { isAlone: true });
    node.replica.requestLeader();
    await until(() => node.core.role.kind === "leader");
    const { replica } = node;
    replica.end("the node stopped");
    await assert.rejects(replica.append(records("a")), { name: "NotLeaderError" });
    await assert.rejects(replica.linearize(), { name: "NotLeaderError" });
    await assert.rejects(replica.change([node.self, second]), { name: "RejectedError", message: "the node stopped" });
    await assert.rejects(replica.transfer(), { name: "RejectedError", message: "the node stopped" });
    node.driver.stop();
  });

  test("a replica that is not open yet rejects requests at once", async () => {
    const asked: Promise<void>[] = [];
    const node = await ReplicaNode.make(() => ({}), {
      added: (replica) => {
        const notOpen = { name: "RejectedError", message: "the log is not open yet" };
        asked.push(assert.rejects(replica.linearize(), { name: "NotLeaderError" }));
        asked.push(assert.rejects(replica.change([second]), notOpen), assert.rejects(replica.transfer(), notOpen));
      },
    });
    await Promise.all(asked);
    await assert.rejects(node.replica.transfer(), { message: "this replica is not the leader" });
    node.driver.stop();
  });

  test("a trim whose files could not be dropped stays due when a later one is truncated", async () => {
    const node = await ReplicaNode.make(() => ({}));
    const { replica } = node;
    node.log.setCommit(1);
    await until(() => node.log.commit.index === 1);
    replica.addTrim(3, 2);
    replica.retryTrim(1);
    replica.truncate(3);
    assert.equal(replica.takeDueBase(), 1);
    assert.equal(replica.takeDueBase(), 0);
    node.driver.stop();
  });

  test("a follower stores a snapshot without the reserve for batches that free space", async () => {
    const log = await makeLog(await openFolder(temporaryFolder()), [second]);
    const change = { kind: BatchKind.leaderChange, payload: encodeLeaderChange(replicaOf(second)), recordCount: 0 };
    await log.append({ ...change, begins: { term: 1, votedFor: replicaOf(second) } });
    await log.append({ kind: BatchKind.snapshot, payload: new Uint8Array(0), recordCount: 0 });
    const batches = (await log.read({ from: { index: 1 }, belowIndex: 3, maxBytes: 1 << 20 })).map(coreBatch);
    const freesSpace: unknown[] = [];
    const node = await ReplicaNode.make(
      (own) => ({
        appendStored: (batch, options) => {
          freesSpace.push(options?.freesSpace);
          return own.appendStored(batch, options);
        },
      }),
      { voters: [second] },
    );
    await node.followsSecond(1);
    const fetch = { group, term: 1, id: node.lastFetch, commit: 1 };
    node.receives({ kind: "following", ...fetch }, { kind: "batches", ...fetch, batches });
    await until(() => node.log.durableEnd.index === 3);
    assert.deepEqual(freesSpace, [true, false]);
    node.driver.stop();
  });

  test("a trim that a full disk has rejected is retried without another commit", async () => {
    let attempts = 0;
    const node = await ReplicaNode.make(() => ({
      truncatePrefix: () => (++attempts < 3 ? Promise.reject(new NoSpaceError("the disk is full")) : Promise.resolve()),
    }));
    node.log.setCommit(1);
    await until(() => node.log.commit.index === 1);
    node.replica.addTrim(0, 1);
    node.replica.applyTrims();
    await until(() => {
      node.clock.passes();
      return attempts === 3;
    });
    node.driver.stop();
  });

  test("a restarted log is incomplete until it has everything that its leader reports as committed", async () => {
    const node = await ReplicaNode.make(() => ({}), { before: async (log) => void (await log.append(records("a"))) });
    const replica = replicaOfGroup(node.replica);
    const said = (commit: number) => node.receives({ kind: "commit", group, term: 1, commit });
    assert.equal(replica.isIncomplete, true);
    await node.followsSecond(1);
    // A new leader may not know yet that the last batch is committed.
    node.receives({ kind: "following", group, term: 1, id: node.lastFetch, commit: 1 });
    assert.deepEqual([replica.commit.offset, replica.isIncomplete], [0, true]);
    said(2);
    assert.deepEqual([replica.commit.offset, replica.isIncomplete], [1, false]);
    await node.followsSecond(2);
    assert.equal(replica.isIncomplete, false);
    node.driver.stop();
  });

  test("a new log is complete when its leader reports no other committed batch", async () => {
    const node = await ReplicaNode.make(() => ({}));
    const replica = replicaOfGroup(node.replica);
    assert.equal(replica.isIncomplete, true);
    await node.followsSecond(1);
    node.receives({ kind: "following", group, term: 1, id: node.lastFetch, commit: 1 });
    assert.equal(replica.isIncomplete, false);
    node.driver.stop();
  });

  test("the logs of a sole voter and of a new stream are complete at once", async () => {
    const soleVoter = await ReplicaNode.make(() => ({}), { isAlone: true, before: oneBatch });
    const soleReplica = replicaOfGroup(soleVoter.replica);
    assert.deepEqual([soleReplica.isIncomplete, soleReplica.commit.index], [false, 2]);
    soleVoter.driver.stop();
    const node = await ReplicaNode.make(() => ({}));
    assert.equal(replicaOfGroup(node.replica, true).isIncomplete, false);
    node.driver.stop();
  });

  test("a log reports its base as committed before it hears from a leader", async () => {
    const node = await ReplicaNode.make(() => ({}), { before: oneBatch });
    const { index, digest } = await replicaOfGroup(node.replica).commitPosition();
    assert.equal(index, 1);
    assert.deepEqual(digest, await node.log.digestAt(0));
    node.driver.stop();
  });

  test("a record that is committed during a search by time is not skipped", async () => {
    const node = await ReplicaNode.make(
      (log) => ({
        findTime: async (micros, belowIndex) => {
          await replica.append(records("b"));
          return await log.findTime(micros, belowIndex);
        },
      }),
      { isAlone: true },
    );
    const replica = replicaOfGroup(node.replica);
    await replica.append(records("a"));
    const end = replica.commit;
    const { index, offset } = await replica.findTime(Number.MAX_SAFE_INTEGER);
    assert.deepEqual([index, offset], [end.index, end.offset]);
    assert.equal(replica.commit.index, end.index + 1);
    node.driver.stop();
  });

  test("a commit position is read again if the log is replaced meanwhile", async () => {
    let isReplaced = false;
    const gone = (log: GroupLog) => async (index: number) => {
      if (isReplaced) return await log.digestAt(index);
      // The committed batches disappear during the first read.
      isReplaced = true;
      log.setCommit(2);
      return undefined;
    };
    const node = await ReplicaNode.make((log) => ({ digestAt: gone(log) }), { before: oneBatch });
    const replica = replicaOfGroup(node.replica);
    assert.deepEqual(await replica.commitPosition(), { index: 2, offset: 1, digest: await node.log.digestAt(1) });
    node.driver.stop();
  });

  test("a sole voter campaigns only if a leader was requested, even before it was open", async () => {
    const requested = await ReplicaNode.make(() => ({}), {
      isAlone: true,
      added: (replica) => replica.requestLeader(),
    });
    await until(() => requested.core.role.kind === "leader");
    const idle = await ReplicaNode.make(() => ({}), { isAlone: true });
    assert.equal(idle.core.role.kind, "follower");
  });

  test("uncommitted appends are limited", async () => {
    const node = await ReplicaNode.make(() => ({}), { settings: { ...lanSettings, uncommittedMaxBatches: 3 } });
    await node.wins();
    // The term's first batch is one of them.
    const taken = ["a", "b"].map((text) => node.replica.append(records(text)));
    for (const one of taken) one.catch(() => {});
    await until(() => node.log.durableEnd.index === 4);
    await assert.rejects(node.replica.append(records("c")), {
      message: /the limit uncommitted_max_batches is 3/,
      facts: { limit: { name: "uncommitted_max_batches", value: 3 }, retryAfterMs: 100, fate: "nothing_written" },
    });
    assert.equal(node.log.end.index, 4);
    node.driver.stop();
  });

  test("waiting linearizable reads are limited", async () => {
    const node = await ReplicaNode.make(() => ({}), { settings: { ...lanSettings, readsMax: 2 } });
    await node.wins();
    const waiting = [node.replica.linearize(), node.replica.linearize()];
    await assert.rejects(node.replica.linearize(), {
      name: "RejectedError",
      message: "too many linearizable reads are pending: the limit reads_max is 2",
    });
    const rejected = waiting.map((one) => assert.rejects(one, { name: "NotLeaderError" }));
    node.hears({ kind: "lead", group, term: 9, from: third, to: node.self });
    await Promise.all(rejected);
    node.driver.stop();
  });

  test("a set of voters that is too large to be saved is rejected before it is written", async () => {
    const node = await ReplicaNode.make(() => ({}), { isAlone: true });
    node.replica.requestLeader();
    await until(() => node.core.role.kind === "leader");
    const others = [..."abcdefghijklmn"].map((letter) => replicaId(letter.repeat(63), "ff".repeat(16), 0));
    await assert.rejects(node.replica.change([node.self, ...others]), {
      name: "RejectedError",
      message: /^the names of 15 voters take \d+ bytes, but the limit is 1024 bytes$/,
    });
    node.driver.stop();
  });

  test("a bug in a step is reported and stops the driver", async () => {
    const faults: unknown[] = [];
    const fault = new Error("an invariant does not hold");
    let steps = 0;
    const folder = await openFolder(temporaryFolder());
    const driver = new RaftDriver({
      node: "1",
      disk: hexOf(folder.diskId),
      incarnation: 1,
      folder,
      net: new SilentNet(),
      clock: new HandClock(),
      hash: systemHash,
      random: () => 0.5,
      settings: lanSettings,
      stepped: () => {
        steps += 1;
        throw fault;
      },
      broken: (error) => faults.push(error),
    });
    driver.called("2", []);
    driver.called("2", []);
    assert.deepEqual([steps, faults, driver.isStopped], [1, [fault], true]);
  });

  test("a bug in the append of a leader change is reported, a rejection is not", async () => {
    const words = { what: "Cannot append", why: "the folder closes", todo: "Wait" };
    for (const { error, isFault } of [
      { error: new AssertionError("an invariant does not hold"), isFault: true },
      { error: new TailraceError("not_ready", words), isFault: false },
      { error: new NoSpaceError("the disk is full"), isFault: false },
    ]) {
      const faults: unknown[] = [];
      let asked = 0;
      const append = () => {
        asked += 1;
        return Promise.reject(error);
      };
      const node = await ReplicaNode.make(() => ({ append }), { isAlone: true, broken: (fault) => faults.push(fault) });
      node.replica.requestLeader();
      await until(() => asked > 0);
      await until(() => (isFault ? faults.length > 0 : node.core.role.kind !== "leader"));
      assert.deepEqual(faults, isFault ? [error] : []);
      node.driver.stop();
    }
  });

  test("batches that don't begin at the end of the log are dropped and fetched again", async () => {
    const node = await ReplicaNode.make(() => ({}));
    await node.followsSecond(1);
    const answer = { group, term: 1, id: node.lastFetch, commit: 1 };
    node.receives({ kind: "following", ...answer });
    const batch = { index: 7, term: 1, digest: new Uint8Array(32), kind: BatchKind.records, bytes: new Uint8Array(0) };
    node.receives({ kind: "batches", ...answer, batches: [batch] });
    assert.equal(node.core.log.end, 1);
    assert.equal(upstreamOf(node.core)?.isAccepted, false);
    node.driver.stop();
  });

  test("truncated appends are rejected when a batch of a higher term is committed before them", async () => {
    const node = await ReplicaNode.make(() => ({}));
    await node.wins();
    const lost = ["a", "b"].map((text) => node.replica.append(records(text)));
    const rejected = lost.map((one) =>
      assert.rejects(one, {
        name: "RejectedError",
        message: "a later leader replaced the batch before it was committed",
      }),
    );
    await until(() => node.log.durableEnd.index === 4);
    const [begun] = await batchesOf({ voters: node.core.log.voters, term: 2 });

    const vote = { kind: "vote", group, to: node.self, pre: false, last: { term: 1, end: 9 } } as const;
    node.hears({ ...vote, term: 2, from: second });
    await node.followsSecond(2);
    node.receives({ kind: "diverged", group, term: 2, id: node.lastFetch, atTerm: 0, end: 1 });
    await node.fetch();
    const answer = { group, term: 2, id: node.lastFetch, commit: 2 };
    const batches = [present(begun, "it was written")];
    node.receives({ kind: "following", ...answer }, { kind: "batches", ...answer, batches });
    await Promise.all(rejected);
    assert.equal(node.core.log.commit, 2);
    node.driver.stop();
  });

  test("waiting appends are answered only after the log was replaced, and its old batches don't count as committed", async () => {
    const begins = gate();
    const node = await ReplicaNode.make((log) => ({
      install: async (bytes) => {
        await begins.passed;
        await log.install(bytes);
      },
    }));
    await node.wins();
    const answers: string[] = [];
    const lost = ["a", "b", "c"].map((text) => node.replica.append(records(text)));
    for (const one of lost) {
      one.then(
        () => answers.push("appended"),
        (error: Error) => answers.push(error.name),
      );
    }
    await until(() => node.log.durableEnd.index === 5);
    const [, checkpoint] = await batchesOf({ voters: node.core.log.voters, term: 2, rolled: 1 });
    assert.ok(checkpoint?.before);

    const vote = { kind: "vote", group, to: node.self, pre: false, last: { term: 1, end: 9 } } as const;
    node.hears({ ...vote, term: 2, from: second });
    await node.followsSecond(2);
    const { before, index: base } = checkpoint;
    assert.equal(base, 2);
    node.receives({ kind: "restart", group, term: 2, id: node.lastFetch, base, before });
    await node.fetch();
    const afterRestart = { group, term: 2, id: node.lastFetch, commit: base + 1 };
    node.receives({ kind: "following", ...afterRestart }, { kind: "batches", ...afterRestart, batches: [checkpoint] });
    await until(() => node.core.log.base.index === base);
    // An append from before the replacement becomes durable only now.
    node.replica.answerCommitted();
    await node.log.read({ from: { index: 0 }, belowIndex: 1, maxBytes: 1 });
    assert.deepEqual(answers, []);
    begins.open();
    await until(() => answers.length === 3);
    assert.deepEqual(answers, ["RejectedError", "RejectedError", "RejectedError"]);
    node.driver.stop();
  });

  test("unreadable batches are reported at the next expected index", async () => {
    const node = await ReplicaNode.make(() => ({}), { before: oneBatch });
    await node.followsSecond(1);
    const answer = { group, term: 1, id: node.lastFetch, commit: 1 };
    // Like a batch that the peer port can't decode: its index is unknown.
    const unreadable = { kind: "batches", ...answer, batches: [], bad: -1 } as const;
    node.receives({ kind: "following", ...answer }, unreadable);
    await until(() => node.net.said.some(({ kind }) => kind === "badBatch"));
    const { index } = node.log.end;
    assert.deepEqual(node.net.said.at(-1), { kind: "badBatch", group, term: 1, index });
    node.driver.stop();
  });

  test("an append is answered although a truncated one waits for a later index", async () => {
    const node = await ReplicaNode.make(() => ({}));
    await node.wins();
    const lost = ["a", "b", "c"].map((text) => node.replica.append(records(text)));
    for (const one of lost) one.catch(() => {});
    await until(() => node.log.durableEnd.index === 5);

    const vote = { kind: "vote", group, to: node.self, pre: false, last: { term: 1, end: 9 } } as const;
    node.hears({ ...vote, term: 2, from: second });
    await node.followsSecond(2);
    node.receives({ kind: "diverged", group, term: 2, id: node.lastFetch, atTerm: 1, end: 2 });
    await node.fetch();
    node.receives({ kind: "following", group, term: 2, id: node.lastFetch, commit: 2 });
    await node.wins();
    const appended = node.replica.append(records("d"));
    await until(() => node.log.durableEnd.index === 4);

    const hello: Hello = { from: "2", disk: "22".repeat(16), incarnation: 1, number: 1 };
    const { term, digest } = node.log.durableEnd;
    const place = { next: 4, before: { term, digest }, durable: 4, credit: 1 << 20 };
    const position = { ...place, committedOnly: false, leaving: false };
    node.driver.accepted(hello);
    node.driver.fromFollower(hello, [{ kind: "fetch", group, term, id: 1, replica: second, ...position }]);
    assert.equal((await appended).index, 3);
    node.driver.stop();
  });
});
