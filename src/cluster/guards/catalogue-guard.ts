/**
 * Guards a node that restarts as the only voter of `_meta`. It needs no other node to lead, but its folder may be a disk
 * snapshot from before the cluster grew. So it asks each node that it meets whether the voters have changed since.
 * - The start waits for the seeds, and for the calls that other voters send to a missing one.
 * - A node that turns up later exchanges no Raft message with this one until it has answered.
 * The questions are calls that all releases serve.
 * @module
 */
import { every } from "../../base/every.ts";
import { sleep } from "../../base/sleep.ts";
import type { Clock, Timer } from "../../host/clock.ts";
import type { GroupLog } from "../../log/state/types.ts";
import { metaGroup } from "../../model/stream-name.ts";
import { type NodeId, nodeOf, type RaftCall, type ReplicaId } from "../../raft/types.ts";
import { votersIn } from "../../replica/core-batch.ts";

/** The part of the local `_meta` in which this node is the only voter, as of the start. */
export interface SoleRange {
  readonly startIndex: number;
  readonly startTerm: number;
  readonly endIndex: number;
  readonly lastTerm: number;
}

export interface CatalogueGuardOptions {
  readonly node: NodeId;
  readonly range: SoleRange;
  readonly clock: Clock;
  readonly isSoleVoter: () => boolean;
  /** Whether each seed has answered, is down, or has had its time. */
  readonly hasProbedAll: () => boolean;
  /** The other nodes of the cluster that may be up. */
  readonly peers: () => readonly NodeId[];
  /** The latest voters in a peer's `_meta`. Rejects if the peer doesn't answer, as does `hasCommitted`. */
  readonly votersAt: (peer: NodeId) => Promise<readonly ReplicaId[]>;
  readonly hasCommitted: (peer: NodeId, index: number) => Promise<boolean>;
  /** Called at most once. The node must exit. @param accordingTo Empty if the voters are the same. */
  readonly outdated: (accordingTo: NodeId) => void;
}

interface Peer {
  readonly metAtMs: number;
  askAtMs: number;
  hasAnswered: boolean;
  /** Only voters send Raft calls. */
  hasCalled: boolean;
}

/** A leader calls a missing voter every second, and a candidate every 1.5 s. */
const listenMs = 2_500;
/** A node that can't be asked is ignored after this long: a frozen observer must not keep its cluster down. */
const answerMaxMs = 30_000;
const checkIntervalMs = 100;
const retryMs = 250;
/** A peer with other voters may be merely behind, or may not know its commit index yet. */
const askAgainMs = 2_000;

export class CatalogueGuard {
  readonly #options: CatalogueGuardOptions;
  readonly #peers = new Map<NodeId, Peer>();
  readonly #timer: Timer;
  #isCleared = false;
  #state: "guarding" | "outdated" | "ended" = "guarding";

  constructor(options: CatalogueGuardOptions) {
    this.#options = options;
    this.#timer = every(options.clock, checkIntervalMs, () => {
      if (this.#isGuarding()) for (const node of options.peers()) this.#meet(node);
    });
  }

  stop(): void {
    if (this.#state === "guarding") this.#state = "ended";
    this.#timer.cancel();
  }

  /** Resolves when the node may open its logs. Never resolves if the folder is outdated. */
  async cleared(): Promise<void> {
    const { clock, hasProbedAll, peers } = this.#options;
    const isAwaited = (node: NodeId) => !this.#isAdmitted(this.#meet(node));
    await sleep(clock, listenMs);
    while (this.#isGuarding()) {
      const callers = [...this.#peers].flatMap(([node, { hasCalled }]) => (hasCalled ? node : []));
      this.#isCleared = hasProbedAll() && ![...peers(), ...callers].some(isAwaited);
      if (this.#isCleared) return;
      await sleep(clock, checkIntervalMs);
    }
    await new Promise(() => {});
  }

  /** Whether a node's session or calls may reach the replicas. An outdated leader would make the sender's replicas stop. */
  admits(node: NodeId, calls: readonly RaftCall[]): boolean {
    if (calls.some((call) => this.#provesChange(call))) this.#foundOutdated(node);
    if (!this.#isGuarding()) return this.#state === "ended";
    const peer = this.#meet(node);
    peer.hasCalled ||= calls.length > 0;
    return this.#isAdmitted(peer);
  }

  #isGuarding(): boolean {
    if (this.#state === "guarding" && !this.#options.isSoleVoter()) this.stop();
    return this.#state === "guarding";
  }

  #isAdmitted({ hasAnswered, metAtMs }: Peer): boolean {
    return hasAnswered || this.#options.clock.monotonicMs() >= metAtMs + answerMaxMs;
  }

  /** A voter that was removed while it was down still calls, but with earlier terms. */
  #provesChange(call: RaftCall): boolean {
    const { startTerm, lastTerm } = this.#options.range;
    if (call.group !== metaGroup) return false;
    return call.kind === "lead" ? call.term > startTerm : call.kind === "vote" && call.last.term > lastTerm;
  }

  #meet(node: NodeId): Peer {
    const nowMs = this.#options.clock.monotonicMs();
    const peer = this.#peers.get(node) ?? { metAtMs: nowMs, askAtMs: nowMs, hasAnswered: false, hasCalled: false };
    this.#peers.set(node, peer);
    if (nowMs >= peer.askAtMs) void this.#ask(node, peer);
    return peer;
  }

  async #ask(node: NodeId, peer: Peer): Promise<void> {
    peer.askAtMs = Number.POSITIVE_INFINITY;
    const voters = await this.#compareVoters(node).catch(() => undefined);
    if (voters === "later") this.#foundOutdated(node);
    if (voters === "ahead") this.#foundOutdated("");
    peer.hasAnswered ||= voters !== undefined;
    if (voters !== "same") peer.askAtMs = this.#options.clock.monotonicMs() + (peer.hasAnswered ? askAgainMs : retryMs);
  }

  async #compareVoters(peer: NodeId): Promise<"same" | "ahead" | "later" | "other"> {
    const { node, range, votersAt, hasCommitted } = this.#options;
    const voters = await votersAt(peer);
    const others = votersBeside(node, voters);
    if (others.length === 0) {
      // Until it is cleared, this node has appended nothing. So an observer can have more only if the folder is old.
      const isAhead = !this.#isCleared && (await hasCommitted(peer, range.endIndex));
      return isAhead && !this.#isCleared ? "ahead" : "same";
    }
    // A leader sends the batch that adds a second voter before it has synced it, and may lose it in a crash.
    const index = voters.length === 2 && others.length === 1 ? range.endIndex : range.startIndex;
    if (index === 0) return "later";
    // The peer may have caught up between the questions.
    return (await hasCommitted(peer, index)) && (await votersAt(peer)).join() === voters.join() ? "later" : "other";
  }

  #foundOutdated(accordingTo: NodeId): void {
    if (!this.#isGuarding()) return;
    this.#state = "outdated";
    this.#options.outdated(accordingTo);
  }
}

/** @param log A `_meta` whose only voter is on `node`. */
export async function soleRangeOf(log: GroupLog, node: NodeId): Promise<SoleRange> {
  const { index: endIndex, term: lastTerm } = log.durableEnd;
  let start: { index: number; term: number } | undefined;
  for await (const batch of log.controlBatches(log.base.index)) {
    const voters = votersIn(batch);
    if (voters === undefined) continue;
    if (votersBeside(node, voters).length > 0) start = undefined;
    else start ??= { index: batch.index, term: batch.term };
  }
  return { startIndex: start?.index ?? endIndex, startTerm: start?.term ?? lastTerm, endIndex, lastTerm };
}

/** The voters on other nodes. A voter without a node id dates from when its node was standalone, or was repaired. */
export function votersBeside(node: NodeId, voters: readonly ReplicaId[]): ReplicaId[] {
  return voters.filter((voter) => nodeOf(voter) !== node && nodeOf(voter) !== "");
}
