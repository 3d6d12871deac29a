/**
 * A node with one replica in a real folder. It receives only the messages that a test delivers.
 * @module
 */

import assert from "node:assert/strict";
import * as fs from "node:fs";
import { present } from "../../src/base/assert.ts";
import type { Clock } from "../../src/host/clock.ts";
import { systemHash } from "../../src/host/hash.ts";
import type { DataFolder, GroupLog } from "../../src/log/state/types.ts";
import { BatchKind } from "../../src/model/batch.ts";
import type { Hello } from "../../src/raft/inputs.ts";
import {
  type FollowerMessage,
  type LeaderMessage,
  lanSettings,
  nodeOf,
  type RaftCall,
  type ReplicaId,
  replicaId,
} from "../../src/raft/types.ts";
import { coreBatch, hexOf, replicaOf } from "../../src/replica/core-batch.ts";
import type { RaftDriverOptions } from "../../src/replica/driver-options.ts";
import type { PeerNet, StoredRange } from "../../src/replica/peer-net.ts";
import { RaftDriver } from "../../src/replica/raft-driver.ts";
import type { ReplicaGroup } from "../../src/replica/replica-group.ts";
import { emptyState, type GroupMachine } from "../../src/replica/types.ts";
import { builtInSettings } from "../../src/stream/settings.ts";
import { encodeCheckpoint, encodeLeaderChange, encodeVoters } from "../../src/wire/checkpoint.ts";
import { openFolder, temporaryFolder } from "./data-folder.ts";
import { endSegments } from "./end-segments.ts";

export const group = 1;
export const second = replicaId("2", "22".repeat(16), 0);
export const third = replicaId("3", "33".repeat(16), 0);
export const anyState = { name: "s", settings: { version: 1, ...builtInSettings }, ...emptyState, termStarts: [] };
export const records = (text: string) => ({
  ...{ kind: BatchKind.records, payload: new TextEncoder().encode(text), recordCount: 1 },
});

/** A state machine that ignores all batches. */
export const idleMachine: GroupMachine = {
  ...{ needsRecords: false, settings: anyState.settings, logStart: 0 },
  ...{ restore() {}, apply() {}, truncate() {}, committed() {} },
  admit: () => undefined,
  snapshot: () => anyState,
};

export async function oneBatch(log: GroupLog): Promise<void> {
  await log.append({ ...records("x"), begins: { term: 1, votedFor: replicaOf(second) } });
}

/** Overrides for the methods of a log. */
type Instead = (
  log: GroupLog,
) => Partial<
  Pick<
    GroupLog,
    | "append"
    | "read"
    | "truncatePrefix"
    | "install"
    | "save"
    | "selfCheck"
    | "lastCheckpoint"
    | "headers"
    | "appendStored"
    | "digestAt"
    | "truncateSuffix"
    | "findTime"
  >
>;

/** A clock whose timers the test fires. */
export class HandClock implements Clock {
  #waiting: (() => void)[] = [];

  nowMicros(): number {
    return 1_000_000;
  }

  monotonicMs(): number {
    return 0;
  }

  after(_delayMs: number, wake: () => void) {
    this.#waiting.push(wake);
    return { cancel: () => {} };
  }

  passes(): void {
    for (const wake of this.#waiting.splice(0)) wake();
  }
}

/** A network that delivers only what the test injects. */
export class SilentNet implements PeerNet {
  baseIndex = 0;
  batches: Uint8Array = new Uint8Array(0);
  readonly opened: Hello[] = [];
  readonly said: FollowerMessage[] = [];
  readonly answered: LeaderMessage[] = [];
  readonly calls: RaftCall[] = [];

  open(_to: string, hello: Hello): void {
    this.opened.push(hello);
  }

  toLeader(_to: string, _number: number, messages: readonly FollowerMessage[]): void {
    this.said.push(...messages);
  }

  call(_to: string, calls: readonly RaftCall[]): void {
    this.calls.push(...calls);
  }

  closeSession(): void {}

  end(): void {}

  toFollower(_hello: Hello, messages: readonly LeaderMessage[]): void {
    this.answered.push(...messages);
  }

  async range(_to: string, _group: number, _from: number, _maxBytes: number): Promise<StoredRange> {
    return { batches: this.batches, baseIndex: this.baseIndex };
  }
}

/** A node with one replica. */
export class ReplicaNode {
  readonly self: ReplicaId;
  readonly log: GroupLog;
  readonly driver: RaftDriver;
  readonly net = new SilentNet();
  readonly clock = new HandClock();

  private constructor(
    folder: DataFolder,
    self: ReplicaId,
    instead: Instead,
    { settings, broken }: { settings: RaftDriverOptions["settings"]; broken: RaftDriverOptions["broken"] | undefined },
  ) {
    this.self = self;
    this.log = present(folder.log(group), "it was made");
    const log = replaced(this.log, instead(this.log));
    this.driver = new RaftDriver({
      ...{ node: nodeOf(self), disk: hexOf(folder.diskId), incarnation: 1, net: this.net, clock: this.clock },
      ...{ folder: replaced(folder, { log: () => log }), hash: systemHash, random: () => 0.5, settings },
      ...(broken && { broken }),
    });
  }

  static async make(
    instead: Instead,
    {
      isAlone = false,
      /** Whether the log names it as a voter. */
      isNamed = true,
      voters = undefined as readonly ReplicaId[] | undefined,
      before = async (_log: GroupLog) => {},
      /** Called before the node is open. */
      added = (_replica: ReplicaGroup) => {},
      /** Path of its data folder. */
      path = temporaryFolder(),
      settings = lanSettings,
      /** The replica begins dormant, and may sleep again. */
      isDormant = false,
      /** If absent, a fault ends the process. */
      broken = undefined as RaftDriverOptions["broken"],
    } = {},
  ): Promise<ReplicaNode> {
    const folder = await openFolder(path);
    const self = replicaId("1", hexOf(folder.diskId), 0);
    const others = isAlone ? [] : [second, third];
    await makeLog(folder, voters ?? (isNamed ? [self, ...others] : others));
    const node = new ReplicaNode(folder, self, instead, { settings, broken });
    await before(node.log);
    if (isDormant) node.driver.dormancy.allow();
    const log = present(node.driver.options.folder.log(group), "it was made");
    const replica = node.driver.add(log, self, { mayBeDormant: isDormant });
    added(replica);
    if (!isDormant) await node.driver.open(replica);
    return node;
  }

  get replica(): ReplicaGroup {
    return present(this.driver.group(group), "it is open");
  }

  get core() {
    return present(this.driver.core.group(group), "it is open");
  }

  /** Delivers calls of other replicas, outside sessions. */
  hears(...calls: readonly RaftCall[]): void {
    for (const call of calls) this.driver.called(nodeOf(call.from), [call]);
  }

  /** Tells the replica to campaign, and lets it win. */
  async wins(): Promise<void> {
    const { term } = this.core;
    this.hears({ kind: "stepUp", group, term, from: second, to: this.self });
    await until(() => this.net.calls.some((call) => call.kind === "vote" && call.term === term + 1));
    const answer = { term: term + 1, asked: term + 1, granted: true, leader: null, pre: false };
    this.hears({ kind: "voted", group, from: second, to: this.self, ...answer });
    await until(() => this.core.role.kind === "leader");
  }

  /** Announces the leader of a term, so that the replica fetches from it. */
  async followsSecond(term: number): Promise<void> {
    this.hears({ kind: "lead", group, term, from: second, to: this.self });
    const hello = present(this.net.opened.at(-1), "a session is opened");
    this.driver.sessionOpened("2", hello.number);
    await this.fetch();
  }

  /** The replica's next fetch. */
  async fetch(): Promise<Extract<FollowerMessage, { kind: "fetch" }>> {
    const isFetch = (one: FollowerMessage) => one.kind === "fetch";
    await until(() => this.net.said.some(isFetch));
    const found = this.net.said.splice(0).findLast(isFetch);
    assert.ok(found?.kind === "fetch");
    this.lastFetch = found.id;
    return found;
  }

  /** Id of its latest fetch. */
  lastFetch = 0;

  /** Delivers messages of the session with the followed node. */
  receives(...messages: readonly LeaderMessage[]): void {
    this.driver.fromLeader("2", present(this.net.opened.at(-1), "a session is open").number, messages);
  }
}

export async function makeLog(folder: DataFolder, voters: readonly ReplicaId[]): Promise<GroupLog> {
  const stored = voters.map(replicaOf);
  const checkpointState = encodeCheckpoint({ ...anyState, voters: stored });
  const batch0 = { checkpointState, startOffset: 0, appendTimeMicros: 1, note: encodeVoters(stored) };
  const { log, made } = folder.create({ group, ...batch0 });
  await made;
  return log;
}

/** The batches of a leader of `term` after batch 0: its first batch, then checkpoints, each followed by records. */
export async function batchesOf({
  voters,
  term,
  rolled = 0,
}: {
  voters: readonly ReplicaId[];
  term: number;
  rolled?: number;
}) {
  const log = await makeLog(await openFolder(temporaryFolder()), voters);
  const begun = { kind: BatchKind.leaderChange, payload: encodeLeaderChange(replicaOf(second)), recordCount: 0 };
  await log.append({ ...begun, begins: { term, votedFor: replicaOf(second) } });
  const state = () => encodeCheckpoint({ ...anyState, voters: voters.map(replicaOf) });
  if (rolled > 0) endSegments(log, { maxBytes: 1, maxAgeMicros: Number.POSITIVE_INFINITY }, state);
  for (let more = 0; more < rolled; more++) await log.append(records(`${term}`));
  return (await log.read({ from: { index: 1 }, belowIndex: log.end.index, maxBytes: 1 << 20 })).map(coreBatch);
}

/** Corrupts the first byte of `text` in a file. */
export function spoil(file: string, text: string): void {
  const bytes = fs.readFileSync(file);
  bytes.write("x", bytes.indexOf(text));
  fs.writeFileSync(file, bytes);
}

/** The same object with some methods overridden. */
function replaced<T extends object>(target: T, instead: Partial<NoInfer<T>>): T {
  return new Proxy(target, {
    get(_, name) {
      const other: unknown = Reflect.get(instead, name);
      if (other !== undefined) return other;
      const own: unknown = Reflect.get(target, name, target);
      return typeof own === "function" ? own.bind(target) : own;
    },
  });
}

/** Polls until the condition holds, which gives disk I/O time to finish. */
export async function until(holds: () => boolean): Promise<void> {
  for (let i = 0; !holds(); i++) {
    assert.ok(i < 2000, "timed out waiting for the disk");
    await new Promise((resolve) => setTimeout(resolve, 1));
  }
}

/** A promise that a test resolves. */
export function gate(): { passed: Promise<void>; open: () => void } {
  let open = () => {};
  const passed = new Promise<void>((resolve) => {
    open = resolve;
  });
  return { passed, open };
}
