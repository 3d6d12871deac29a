/**
 * Routes a request to the leader of its group: this node or another node. A forwarded request is never forwarded again.
 * - A request is retried only if all earlier attempts certainly had no effect, or if it is idempotent, like an append
 *   with a producer sequence. Otherwise its outcome is reported as unknown.
 * - An attempt that the network holds back must not take effect after its retry. So a request names its stream by id, and
 *   carries a stamp (see `stream/stamps.ts`): its client's, or else this node's.
 * - The leader is found through the local replica, through the hint in another node's error, or by trying the nodes
 *   that hold the stream. If this node has no voting replica, it caches the node that last responded, and relies on
 *   gossip to learn when that node is down. While that node is silent, it asks the others for a successor.
 * - Every wait ends when there is a new leader, the time limit passes, the stream is deleted, or this node stops.
 * @module
 */

import type { Clock, Timer } from "../host/clock.ts";
import { TailraceError } from "../model/errors.ts";
import type { Limits } from "../model/limits.ts";
import { formerStreamsMax } from "../model/limits.ts";
import { noStamp, stampTriesMax } from "../model/stamp.ts";
import type { Replica } from "../replica/replica.ts";
import {
  ClosedError,
  isCorruption,
  NotLeaderError,
  OutcomeUnknownError,
  RejectedError,
} from "../replica/replica-errors.ts";
import type { Leadership } from "../replica/types.ts";
import type { LocalStream } from "../stream/local-stream.ts";
import type { Requester } from "../stream/types.ts";
import { PeerService } from "../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { fromPosition } from "../wire/position.ts";
import { type Contacts, staleAfterMs } from "./contacts.ts";
import type { PeerProbes } from "./peer-probes.ts";
import { callPeer, itself, NoResponseError, type PeerCallOptions, type Peers, UnreachableError } from "./peers.ts";
import {
  afterUnknownOutcome,
  corruptCopy,
  hasReason,
  isArchiveFailure,
  noIntactCopy,
  noLeader,
  notLeader,
  outcomeUnknown,
  type RequestLabel,
} from "./rejections.ts";
import { anyOf, type Events, type Waits } from "./waits.ts";

/** Shared by the routes of a node. */
export interface RouteContext {
  readonly peers: Peers;
  readonly clock: Clock;
  readonly limits: Limits;
  readonly waits: Waits;
  /** Returns why this node accepts no changes of streams, cursors and groups now, if that is so. */
  readonly whyNoChanges?: () => { readonly why: string; readonly todo: string } | undefined;
  /** Returns what a group needs to get a leader, if this node knows that. */
  readonly noLeaderHint?: (group: number) => string | undefined;
  /** How long this node has known no leader of the cluster. */
  readonly leaderlessMs?: () => number;
  readonly contacts?: Contacts;
  readonly probes?: PeerProbes;
  /** Nodes that hold a group, in the order in which to ask them. This node may be among them. */
  readonly holders: (group: number) => readonly string[];
  /** Whether gossip considers another node alive. */
  readonly isAlive: (node: string) => boolean;
  /** Fires when `isAlive` may have changed. */
  readonly onMembers: Events;
  /** The last known leaders of groups in which this node has no vote. */
  readonly leaders: Map<number, string>;
  /** The latest stamp from each other node. */
  readonly stamps: Map<string, string>;
}

/** The Raft group to whose leader a request is routed. */
export interface RoutedGroup {
  readonly id: number;
  /** Undefined if its log is not on this node. */
  readonly replica: Replica | undefined;
  /** The error for a stream that was deleted. */
  gone(): TailraceError;
  /** Absent if the caller has no stream at hand. A deleted stream never gets a leader. */
  readonly stream?: Pick<LocalStream, "deleted" | "watch">;
}

/** Work for the leader of a group. */
export interface LeaderWork<T> {
  readonly label: RequestLabel;
  readonly here: () => Promise<T>;
  readonly there: (node: string, callOptions: PeerCallOptions) => Promise<T>;
  /** Whether the work is idempotent, so that it can be retried after an unknown outcome. */
  readonly repeats: boolean;
}

export interface ImmediateWork<T> extends Omit<LeaderWork<T>, "repeats"> {
  /** How long another node may take to respond. */
  readonly maxMs: number;
}

/** The outcome of a failed attempt. */
export type Failure =
  /** `leader` is the leader hint in the error, if any. */
  | { readonly kind: "no effect"; readonly leader?: string | undefined }
  | { readonly kind: "unknown" }
  | { readonly kind: "rejected" };

/** A follower that learns of no leader within this time tries the other nodes. */
const askOthersAfterMs = 200;
/** The first voter of a new group waits longer: unless its election times out, no other node can lead. */
const firstElectionMaxMs = 1_500;
const successorMaxWaitMs = 1_000;
const backoffMinMs = 10;
const backoffMaxMs = 200;

export class LeaderRoute {
  readonly #context: RouteContext;
  readonly #group: RoutedGroup;
  readonly #requester: Requester;

  constructor(context: RouteContext, group: RoutedGroup, requester: Requester) {
    this.#context = context;
    this.#group = group;
    this.#requester = requester;
  }

  /** Whether this node leads the group now. */
  get isHere(): boolean {
    return this.#leadership.kind === "here";
  }

  /** Whether this node's replica knows a leader. */
  get isKnown(): boolean {
    return this.#known() !== undefined;
  }

  /** The leader, if it is known to be another node. Undefined for requests that must not be forwarded. */
  get elsewhere(): string | undefined {
    if ((this.#requester.routing ?? "pass_on") !== "pass_on") return undefined;
    const known = this.#known() ?? this.#remembered;
    return known === this.#context.peers.self ? undefined : known;
  }

  /** Calls `listener` whenever the leader may have changed. Returns a function that unsubscribes. */
  readonly onLeadership = (listener: () => void): (() => void) => {
    const stopReplica = this.#group.replica?.onLeadership(listener);
    if (stopReplica !== undefined && this.#hasVotingReplica) return stopReplica;
    const stopMembers = this.#context.onMembers(listener);
    return () => {
      stopReplica?.();
      stopMembers();
    };
  };

  /** Whether `node` should no longer be treated as the leader. */
  hasLeft(node: string): boolean {
    const known = this.#known();
    return known === undefined ? this.#isDown(node) : known !== node;
  }

  /** Runs the work at the leader. @throws {TailraceError} */
  lead<T>(work: LeaderWork<T>): Promise<T> {
    switch (this.#requester.routing ?? "pass_on") {
      case "forwarded":
        // The sender would otherwise try the next node, which would campaign too.
        return this.#hereOnly(
          work,
          this.#group.replica?.status.isOnDemand || this.#group.replica?.isNew ? askOthersAfterMs : 0,
        );
      case "refuse":
        // Only a voting replica learns of a new leader. If this node has none, it redirects the client at once to a
        // node that has a replica.
        return this.#hereOnly(work, Number.POSITIVE_INFINITY);
      case "pass_on":
        return this.#anywhere(work);
    }
  }

  /**
   * Like `lead`, but waits for no election, and retries no attempt that reached a leader. It asks `leader`, then
   * each of `voters`. Errors of the work are thrown as they are.
   * @param leader May be this node even if it takes no appends now, as during a transfer: the work may need none.
   * @returns Undefined if none of these nodes leads.
   */
  async leadNow<T>(
    work: ImmediateWork<T>,
    leader: string | undefined,
    voters: readonly string[],
  ): Promise<{ result: T } | undefined> {
    const { peers, waits } = this.#context;
    const requester = this.#requester;
    requester.authorize?.();
    if (leader === peers.self) return { result: await work.here() };
    if (requester.routing === "forwarded") throw this.#notLeader(work.label, undefined);
    for (const node of new Set([leader, ...voters])) {
      if (node === undefined || node === peers.self) continue;
      requester.authorize?.();
      const timeoutMs = withinDeadline(requester, work.maxMs);
      try {
        return { result: await work.there(node, { requester, timeoutMs, signal: waits.ended }) };
      } catch (error) {
        if (!hasReason(error, "not_leader") && !(error instanceof UnreachableError)) throw error;
      }
    }
    return undefined;
  }

  /** @throws {TailraceError} `not_ready`: this node accepts no changes of streams now. */
  checkAcceptsChanges(label: RequestLabel): void {
    const rejection = rejectionOfChange(this.#context, label);
    if (rejection) throw rejection;
  }

  /** Runs the work on this node. The caller should pass any error to `explain` before the client sees it. */
  async here<T>(work: () => Promise<T>): Promise<T> {
    try {
      return await this.#unlessDeposed(work());
    } catch (error) {
      if (!(error instanceof ClosedError)) throw error;
      // Report the stream as deleted only once the batch that closed its log is committed. Until then, that batch may
      // still be truncated.
      await this.#group.replica?.whenCommitted(error.end - 1);
      throw this.#group.gone();
    }
  }

  /** Classifies the error of an attempt at the leader. */
  failure(error: unknown, at: "here" | "there"): Failure {
    // Another leader would read the same archive.
    if (isArchiveFailure(error)) return { kind: "rejected" };
    // A corrupt log accepts no writes, and its leader steps down. So the next leader can do the work.
    if (isCorruption(error) && this.#context.holders(this.#group.id).length > 1) return { kind: "no effect" };
    return at === "here" ? failureHere(error) : failureThere(error);
  }

  /** Converts the error of a local attempt into the error for the client. */
  explain(label: RequestLabel, error: unknown): unknown {
    const failure = failureHere(error);
    switch (failure.kind) {
      case "no effect":
        return this.#notLeader(label, failure.leader);
      case "unknown":
        return outcomeUnknown(label);
      case "rejected":
        return error;
    }
  }

  async #hereOnly<T>(work: LeaderWork<T>, waitMaxMs: number): Promise<T> {
    if (waitMaxMs > 0 && !this.isHere) await this.#untilAwake(Math.min(this.#leaderWaitMs, waitMaxMs));
    if (!this.isHere && this.#isGone) throw this.#group.gone();
    if (!this.isHere) throw this.#corruptOnlyCopy(work.label) ?? this.#notLeader(work.label, undefined);
    try {
      this.#requester.authorize?.();
      return await this.here(work.here);
    } catch (error) {
      throw this.explain(work.label, error);
    }
  }

  async #anywhere<T>(work: LeaderWork<T>): Promise<T> {
    const { clock, peers, waits } = this.#context;
    const endMs = clock.monotonicMs() + this.#leaderWaitMs;
    let mayBeDone = false;
    let corruption: TailraceError | undefined;
    let hinted: string | undefined;
    let isLastAttempt = false;
    for (let attempt = 0; ; attempt++) {
      const node = hinted ?? this.#known() ?? (await this.#find(endMs, attempt, work.repeats));
      hinted = undefined;
      if (node === undefined) break;
      try {
        this.#requester.authorize?.();
        // A hint may name this node although it doesn't lead. Its copy may then be blank, or closed for a recovery.
        if (node === peers.self && !this.isHere) throw new NotLeaderError(this.#group.id, null);
        return await (node === peers.self ? this.here(work.here) : this.#there(node, work));
      } catch (error) {
        const failure = this.failure(error, node === peers.self ? "here" : "there");
        corruption = isCorruption(error) ? error : corruption;
        if (failure.kind === "rejected") throw mayBeDone ? afterUnknownOutcome(work.label, error) : error;
        if (failure.kind === "unknown") {
          if (!work.repeats) throw outcomeUnknown(work.label);
          mayBeDone = work.label.isRead !== true;
        } else if (failure.leader !== node) {
          // A hint that names this node is stale if this node has no replica.
          const isStale = failure.leader === peers.self && this.#group.replica === undefined;
          hinted = isStale || this.#isDown(failure.leader) ? undefined : failure.leader;
        }
      }
      if (isLastAttempt || waits.isEnded || this.#isGone) break;
      isLastAttempt = clock.monotonicMs() >= endMs;
      // A node that has vanished may have used up the time, while another one was elected.
      const hasNewLeader = (hinted ?? this.#known() ?? node) !== node;
      if (isLastAttempt && !(hasNewLeader && this.#leaderWaitMs > 0)) break;
      // Follow the first leader hint at once, but pause before later attempts: if nodes redirect to each other, they
      // don't know the leader yet.
      if (hinted === undefined || attempt > 0) await this.#backOff(node, attempt);
    }
    if (this.#isGone) throw mayBeDone ? afterUnknownOutcome(work.label, this.#group.gone()) : this.#group.gone();
    if (mayBeDone) throw outcomeUnknown(work.label);
    throw (
      this.#corruptOnlyCopy(work.label) ??
      (corruption ? noIntactCopy(work.label, corruption) : this.#noLeader(work.label))
    );
  }

  #noLeader(label: RequestLabel): TailraceError {
    return noLeader(label, this.#context.limits, this.#context.noLeaderHint?.(this.#group.id));
  }

  /** The error if this node has the stream's only replica, and that is corrupt. It can't lead, and no other node will. */
  #corruptOnlyCopy(label: RequestLabel): TailraceError | undefined {
    const { replica, id } = this.#group;
    if (replica?.storage.corruption === undefined || label.isLookup) return undefined;
    if (!replica.status.isSoleVoter && otherHolders(this.#context, id).length > 0) return undefined;
    const { corruption, dataFolder: folder } = replica.storage;
    const facts = { stream: label.stream, fate: "nothing_written" } as const;
    return corruptCopy(label, corruption, facts, { node: this.#context.peers.self, folder });
  }

  /** The node to ask next; undefined if no node is found in time. */
  async #find(endMs: number, attempt: number, repeats: boolean): Promise<string | undefined> {
    const { clock, holders, isAlive, peers, waits } = this.#context;
    const { replica } = this.#group;
    replica?.requestLeader();
    const leftMs = () => Math.max(endMs - clock.monotonicMs(), 0);
    // The expected leader may be frozen. Work that can't be repeated would then end with an unknown outcome.
    const likely = () => this.#known() ?? (repeats ? this.#expected : undefined);
    const found = likely() ?? this.#remembered;
    if (found !== undefined) return found;
    if (this.#hasVotingReplica) {
      const isFirstVoter = attempt === 0 && replica?.isNew && holders(this.#group.id)[0] === peers.self;
      const maxMs = isFirstVoter ? firstElectionMaxMs : askOthersAfterMs;
      await this.#until(() => likely() !== undefined, Math.min(leftMs(), maxMs));
    }
    const known = likely();
    if (known !== undefined || waits.isEnded || this.#isGone) return known;
    const others = otherHolders(this.#context, this.#group.id).filter((node) => node !== this.#expected);
    const alive = others.filter(isAlive);
    const candidates = alive.length > 0 ? alive : others;
    const next = candidates[attempt % Math.max(candidates.length, 1)];
    if (next !== undefined && leftMs() > 0) return next;
    await this.#untilKnown(leftMs());
    return this.#known();
  }

  /**
   * Waits for `work`, but gives up after a timeout once this node is deposed. Without a new leader, this node can't
   * learn the outcome of its appends.
   */
  #unlessDeposed<T>(work: Promise<T>): Promise<T> {
    const { clock, waits, limits } = this.#context;
    return new Promise((resolve, reject) => {
      let timer: Timer | undefined;
      const giveUp = () => reject(new OutcomeUnknownError("this node was deposed or is stopping"));
      const check = () => {
        if (!this.isHere) timer ??= clock.after(limits.leaderMaxWaitMs, giveUp);
        else if (timer !== undefined) {
          timer.cancel();
          timer = undefined;
        }
      };
      const stopListening = this.onLeadership(check);
      const stopWaiting = waits.onEnd(giveUp);
      const settle = () => {
        timer?.cancel();
        stopListening();
        stopWaiting();
      };
      check();
      work.then(
        (response) => {
          settle();
          resolve(response);
        },
        (error: unknown) => {
          settle();
          reject(error);
        },
      );
    });
  }

  async #there<T>(node: string, work: LeaderWork<T>, stampTries = 1): Promise<T> {
    const { there, repeats } = work;
    const { limits, leaders, stamps, waits } = this.#context;
    const { id } = this.#group;
    const timeoutMs = withinDeadline(this.#requester, limits.forwardMaxMs);
    // An idempotent request doesn't wait for a response that may never come: it is retried at the next leader.
    const abort = repeats && !this.hasLeft(node) ? this.#abortedByChange(node) : undefined;
    const signal = abort?.signal ?? waits.ended;
    const given = this.#requester.stamp;
    const stamp = given ?? (repeats ? (stamps.get(node) ?? noStamp) : undefined);
    try {
      const response = await there(node, { requester: this.#requester, timeoutMs, signal, stamp });
      if (!this.#hasVotingReplica) this.#remember(node);
      return response;
    } catch (error) {
      const newer = error instanceof TailraceError ? error.facts.stamp : undefined;
      if (newer !== undefined) stamps.set(node, newer);
      else if (leaders.get(id) === node) leaders.delete(id);
      if (newer === undefined || given !== undefined || stampTries === stampTriesMax) throw error;
    } finally {
      abort?.stop();
    }
    this.#requester.authorize?.();
    return await this.#there(node, work, stampTries + 1);
  }

  /** Returns a signal that is aborted when `node` is no longer the leader to ask, or this node stops. */
  #abortedByChange(node: string): { readonly signal: AbortSignal; stop(): void } {
    const abort = new AbortController();
    const stopListening = this.onLeadership(() => {
      if (this.hasLeft(node)) abort.abort();
    });
    const stopWaiting = this.#context.waits.onEnd(() => abort.abort());
    const leave = async () => {
      if (await this.#findsSuccessor(node)) abort.abort();
    };
    const silence = this.#hasVotingReplica ? undefined : this.#context.probes?.whileSilent(node, leave);
    return {
      signal: abort.signal,
      stop() {
        silence?.cancel();
        stopListening();
        stopWaiting();
      },
    };
  }

  /** Whether another node than `silent` leads. A leader that is merely slow keeps its requests. */
  #findsSuccessor(silent: string): Promise<boolean> {
    const { peers, probes, waits } = this.#context;
    const { id } = this.#group;
    const request = { clusterId: peers.clusterId, group: fromPosition(id) };
    const options = { requester: itself, timeoutMs: successorMaxWaitMs, signal: waits.ended };
    const confirm = async (node: string) => {
      await callPeer(peers, node, PeerService.method.confirm, request, options);
      this.#remember(node);
      return true;
    };
    const others = otherHolders(this.#context, id).filter((node) => node !== silent && !probes?.isSilent(node));
    const search = () => Promise.any(others.map(confirm)).catch(() => false);
    return probes?.shared(`${id} ${silent}`, search) ?? search();
  }

  /**
   * Caches a leader. Deleting a stream doesn't remove its entry, so a full cache evicts the least recently used
   * entry.
   */
  #remember(node: string): void {
    const { leaders, limits } = this.#context;
    leaders.delete(this.#group.id);
    leaders.set(this.#group.id, node);
    const [oldest] = leaders.keys();
    if (leaders.size > formerStreamsMax(limits.streamsMax) && oldest !== undefined) leaders.delete(oldest);
  }

  /** Backs off before the next attempt. Ends early if a node other than `last` becomes the leader. */
  async #backOff(last: string, attempt: number): Promise<void> {
    const pauseMs = Math.min(backoffMinMs * 2 ** attempt, backoffMaxMs);
    const hasNewLeader = () => (this.#known() ?? last) !== last;
    await this.#until(hasNewLeader, pauseMs);
  }

  #notLeader(label: RequestLabel, hinted: string | undefined): TailraceError {
    const { peers } = this.#context;
    const { replica } = this.#group;
    replica?.requestLeader();
    const likely = this.#hasVotingReplica
      ? undefined
      : (this.#remembered ?? otherHolders(this.#context, this.#group.id)[0]);
    const known = this.#known() ?? hinted ?? likely;
    if (known !== undefined && known !== peers.self) return notLeader(label, peers.addressOf(known));
    return this.#requester.routing === "refuse" ? this.#noLeader(label) : notLeader(label, undefined);
  }

  get #leaderWaitMs(): number {
    return withinDeadline(this.#requester, this.#context.limits.leaderMaxWaitMs);
  }

  get #leadership(): Leadership {
    return this.#group.replica?.status.leadership ?? { kind: "unknown" };
  }

  get #expected(): string | undefined {
    const leadership = this.#leadership;
    return leadership.kind === "unknown" ? leadership.expected : undefined;
  }

  /** Whether this node has a voting replica, which learns of each new leader. */
  get #hasVotingReplica(): boolean {
    return this.#group.replica !== undefined && this.#leadership.kind !== "observing";
  }

  /** Waits for a leader, if this node would learn of one. A dormant group elects one only on request. */
  async #untilAwake(maxMs: number): Promise<void> {
    if (this.#known() !== undefined || !this.#hasVotingReplica) return;
    this.#group.replica?.seekLeader();
    await this.#untilKnown(maxMs);
  }

  #untilKnown(maxMs: number): Promise<boolean> {
    return this.#until(() => this.#known() !== undefined, maxMs);
  }

  #until(holds: () => boolean, maxMs: number): Promise<boolean> {
    const { stream } = this.#group;
    const changes = stream ? anyOf(this.onLeadership, (listener) => stream.watch(listener)) : this.onLeadership;
    return this.#context.waits.until(() => holds() || this.#isGone, changes, maxMs);
  }

  get #isGone(): boolean {
    return this.#group.stream?.deleted === true;
  }

  /** The leader that responded last, unless it is down. */
  get #remembered(): string | undefined {
    if (this.#hasVotingReplica) return undefined;
    const node = this.#context.leaders.get(this.#group.id);
    return node === undefined || this.#isDown(node) ? undefined : node;
  }

  /**
   * Whether a node is down. Always false if this node has a voting replica, because that replica learns of a new leader
   * by itself.
   */
  #isDown(node: string | undefined): boolean {
    return node !== undefined && !this.#hasVotingReplica && isDown(this.#context, this.#group.id, node);
  }

  /** The leader, as this node's replica knows it. */
  #known(): string | undefined {
    const leadership = this.#leadership;
    switch (leadership.kind) {
      case "here":
        return this.#context.peers.self;
      case "elsewhere":
        return leadership.node;
      case "unknown":
      case "observing":
        return undefined;
    }
  }
}

/** The group of a stream as this node knows it. */
export function groupOf(stream: LocalStream): RoutedGroup {
  return {
    id: stream.id,
    stream,
    get replica() {
      return stream.log.replica;
    },
    gone: () => stream.log.deletedError(),
  };
}

/** The other nodes that hold a group, in the order in which to ask them. */
export function otherHolders({ peers, holders }: RouteContext, group: number): readonly string[] {
  return holders(group).filter((node) => node !== peers.self);
}

/**
 * Whether gossip considers a node down. Returns false if the group's other remote nodes are all down too, because there
 * is then no better node to ask.
 */
export function isDown(context: RouteContext, group: number, node: string): boolean {
  const { isAlive, peers } = context;
  return node !== peers.self && !isAlive(node) && otherHolders(context, group).some(isAlive);
}

/** Whether this node has lost contact with its cluster, or the cluster has lost its majority. */
export function isCutOff({ leaderlessMs }: RouteContext): boolean {
  return (leaderlessMs?.() ?? 0) >= staleAfterMs;
}

/** The other nodes that hold a group, and that this node can't reach. */
export function silentHolders(context: RouteContext, group: number): readonly string[] {
  return otherHolders(context, group).filter((node) => context.contacts?.isSilent(node));
}

/** The shorter of `maxMs` and the time until the client's deadline. */
export function withinDeadline({ remainingMs }: Requester, maxMs: number): number {
  return Math.min(maxMs, remainingMs ?? maxMs);
}

/** Classifies the error of an attempt on this node. */
export function failureHere(error: unknown): Failure {
  if (error instanceof NotLeaderError) return { kind: "no effect", leader: error.leaderNode };
  if (error instanceof RejectedError) return { kind: "no effect" };
  return error instanceof OutcomeUnknownError ? { kind: "unknown" } : { kind: "rejected" };
}

/** Classifies the error of an attempt on another node. */
export function failureThere(error: unknown): Failure {
  if (error instanceof UnreachableError) return { kind: "no effect" };
  if (error instanceof NoResponseError) return { kind: "unknown" };
  if (!(error instanceof TailraceError)) return { kind: "rejected" };
  const { reason, facts } = error;
  switch (reason) {
    case "not_leader":
      return { kind: "no effect", leader: facts.leader?.nodeId };
    case "not_ready":
      return { kind: facts.fate === "unknown" ? "unknown" : "no effect" };
    case "fate_unknown":
      return { kind: "unknown" };
    default:
      return { kind: "rejected" };
  }
}

/** The error for a change, if this node accepts none now. */
export function rejectionOfChange(context: RouteContext, { what, stream }: RequestLabel): TailraceError | undefined {
  const words = context.whyNoChanges?.();
  return words && new TailraceError("not_ready", { what, ...words }, { stream, fate: "nothing_written" });
}
