/**
 * The invariants of a cluster (see docs/internals/replication.md), checked after each step of each node.
 * Related checks: `chain.ts` (chains of batches), `promise-watch.ts` (terms, votes and acknowledgements),
 * `session-watch.ts` (sessions), `audit.ts` (durable state), `checkpoints.ts`, and `history/` (responses to clients).
 * @module
 */

import type { Effect } from "../../raft/effects.ts";
import { type Group, type HardState, isMajority, upstreamOf } from "../../raft/group.ts";
import type { GroupInput, Input } from "../../raft/inputs.ts";
import {
  type BatchInfo,
  type FollowerMessage,
  type LeaderMessage,
  type NodeId,
  nodeOf,
  type RaftCall,
  type RaftSettings,
  type ReplicaId,
} from "../../raft/types.ts";
import { hexOf } from "../../replica/core-batch.ts";
import { must } from "../common/must.ts";
import type { Timeline } from "../common/timeline.ts";
import { Chain } from "./chain.ts";
import { keptOf, PromiseWatch } from "./promise-watch.ts";
import { SessionWatch } from "./session-watch.ts";

/** Everything observed about one group, across all nodes. */
class GroupFacts {
  readonly chain: Chain;
  readonly promises = new PromiseWatch();
  readonly leaders = new Map<number, ReplicaId>();
  /** One past the highest index that was acknowledged to a client. */
  acknowledgedEnd = 0;
  /** For each replica whose disk was restored from an old copy, the position that it had acknowledged to its leader. */
  readonly forgot = new Map<ReplicaId, Counted>();

  constructor(group: number) {
    this.chain = new Chain(group);
  }
}

/**
 * The position that a leader had recorded as acknowledged by a replica, before the replica's disk was restored from an
 * old copy.
 */
export interface Counted {
  readonly group: number;
  readonly replica: ReplicaId;
  readonly term: number;
  readonly end: number;
}

/** An open replica in one process. */
interface Watched {
  readonly group: number;
  term: number;
  /** The newest durable term. The replica must not announce a later term, or batches of a later term. */
  savedTerm: number;
  commit: number;
  base: number;
  /** All batches below this index are durable. */
  durable: number;
  /** A leader accepted a fetch while this log still lacked the batches that a restore had removed. */
  wasSeenShort: boolean;
  /** Known digests by index. */
  digests: (string | undefined)[];
  /** Waiting linearizable reads, each with the group's `acknowledgedEnd` at the time the read began. */
  readonly reads: Map<number, number>;
  /** Number of fetches since `sinceMs`. */
  fetches: { sinceMs: number; count: number };
}

/** Maximum number of replicas of a group in one run. Each new disk of a node adds one. */
const replicasMax = 32;

/**
 * Maximum number of fetches per replica and second. A follower must pause after a rejected or unanswered fetch. An
 * observer of a sleeping leader does so for an early election delay, which averages 33 fetches in the fastest profile.
 */
const fetchesMax = 60;

/** Looks up a group in the process whose step is being checked. */
type GroupOf = (group: number) => Group | undefined;

export class Invariants {
  readonly #settings: RaftSettings;
  readonly #timeline: Timeline;
  readonly #groups = new Map<number, GroupFacts>();
  readonly #watched = new Map<string, Watched>();
  /**
   * Durable digests of replicas that are not open, because their node restarts or has lost its disk. Keys as in
   * `#watched`.
   */
  readonly #closed = new Map<string, readonly (string | undefined)[]>();
  /** The stored state of replicas that a process has not opened yet. Keys as in `#watched`. */
  readonly #unopened = new Map<string, { readonly digests: (string | undefined)[]; readonly kept: number }>();
  readonly #sessions = new Map<NodeId, SessionWatch>();
  /** Nodes whose disk was restored from an old copy. */
  readonly restored = new Set<NodeId>();

  constructor(settings: RaftSettings, timeline: Timeline) {
    this.#settings = settings;
    this.#timeline = timeline;
  }

  /**
   * Called when a process starts. The process has only the durable state, which `opened` compares with the node's
   * promises.
   */
  started(node: NodeId): void {
    for (const [key, { group, savedTerm, durable, digests }] of this.#watched) {
      if (!key.startsWith(`${node}/`)) continue;
      // Forget the batches of unsaved terms. A sole voter becomes leader before its term is saved, so after a power cut
      // it may lead the same term again, with different batches.
      this.#factsOf(group).chain.forget(digests.slice(durable), savedTerm);
      this.#watched.delete(key);
      this.#closed.set(key, digests.slice(0, durable));
    }
    this.#sessions.set(node, new SessionWatch(node));
  }

  /**
   * A process has found a group's log. It opens the group now, or when the replica wakes.
   * @param digests Digests of the log by index.
   * @param kept The durable commit index.
   */
  added(node: NodeId, replica: Pick<Group, "group" | "self">, digests: (string | undefined)[], kept: number): void {
    this.#unopened.set(keyOf(node, replica), { digests, kept });
  }

  /** A replica that wakes is checked like one that starts. In addition, it must have forgotten nothing. */
  #opened(node: NodeId, g: Group, stored: HardState): void {
    const key = keyOf(node, g);
    const slept = this.#watched.get(key);
    const { digests, kept } = this.#unopened.get(key) ?? { digests: slept?.digests ?? [], kept: slept?.commit ?? 0 };
    this.#unopened.delete(key);
    if (slept) {
      const name = `${node}, group ${g.group}`;
      must(g.term >= slept.term, `invariant 4: ${name} slept in term ${slept.term}, and wakes in term ${g.term}`);
      must(g.log.end === digests.length, `${name} slept with ${digests.length} batches, and wakes with ${g.log.end}`);
    }
    const { chain, promises, forgot } = this.#factsOf(g.group);
    const name = `${node}, group ${g.group}`;
    const { commit, base, durable } = g.log;
    // A replica has lost data only if its durable log ends before the position that a leader had recorded for it.
    if ((forgot.get(g.self)?.end ?? 0) <= durable) forgot.delete(g.self);
    const watched = {
      group: g.group,
      term: g.term,
      // A sole voter may raise its term in the step that opens it.
      savedTerm: Math.max(stored.term, g.log.last.term),
      commit,
      base: base.index,
      durable,
      wasSeenShort: false,
      digests,
      reads: new Map(),
      fetches: { sinceMs: 0, count: 0 },
    };
    this.#watched.set(keyOf(node, g), watched);
    this.#closed.delete(keyOf(node, g));
    for (const [index, digest] of digests.entries()) {
      if (digest === undefined) continue;
      chain.link({ index, term: g.log.termAt(index) ?? -1, before: digests[index - 1] }, digest);
    }
    must(commit >= kept, `invariant 4: ${name} had commit index ${kept}, but ${commit} after a restart`);
    chain.committedTo(name, { term: g.term, commit }, digests);
    promises.found(name, g.self, keptOf(g, digests));
  }

  /**
   * Called when an old copy of a node's disk is restored. The node has forgotten the promises that it made after the
   * copy was taken, and leaders must notice that.
   */
  restoreCopy(node: NodeId, counted: readonly Counted[]): void {
    this.restored.add(node);
    for (const { promises } of this.#groups.values()) promises.forget(node);
    for (const one of counted) this.#factsOf(one.group).forgot.set(one.replica, one);
  }

  /** The promises that a group's replicas have made. */
  promisesOf(group: number): PromiseWatch {
    return this.#factsOf(group).promises;
  }

  /** Checks a step and its effects. */
  stepped(node: NodeId, input: Input, effects: readonly Effect[], groupOf: GroupOf): void {
    this.#sessions.get(node)?.stepped(input, effects);
    const touched = new Set<number>();
    if (input.kind === "open") {
      const opened = groupOf(input.opened.group);
      if (opened) this.#opened(node, opened, input.opened.hardState);
    }
    if (input.kind === "group") {
      touched.add(input.group);
      this.#input(node, groupOf(input.group), input.input);
    }
    if (input.kind === "called") checkPreVotes(node, input.calls, effects, groupOf);
    for (const effect of effects) {
      this.#effect(node, effect, groupOf);
      if ("group" in effect) touched.add(effect.group);
    }
    for (const group of touched) {
      const g = groupOf(group);
      if (g) this.#check(node, g);
    }
  }

  /** An append was acknowledged, so it must be committed. */
  acknowledged(group: number, index: number, digest: Uint8Array): void {
    const facts = this.#factsOf(group);
    must(
      facts.chain.committedAt(index) === hexOf(digest),
      `invariant 6: batch ${index} of group ${group} was acknowledged, but is not committed`,
    );
    facts.acknowledgedEnd = Math.max(facts.acknowledgedEnd, index + 1);
  }

  /** One past the group's highest index that was acknowledged to a client. */
  acknowledgedEnd(group: number): number {
    return this.#factsOf(group).acknowledgedEnd;
  }

  /** Whether a replica of a group has lost data because its disk was restored from an old copy. */
  hasForgotten(group: number): boolean {
    return this.#factsOf(group).forgot.size > 0;
  }

  /** The digest of the committed batch at an index. */
  committedAt(group: number, index: number): string | undefined {
    return this.#factsOf(group).chain.committedAt(index);
  }

  /** The group's first index that is not known to be committed. */
  committedEnd(group: number): number {
    return this.#factsOf(group).chain.committedEnd;
  }

  #input(node: NodeId, g: Group | undefined, input: GroupInput): void {
    const watched = g && this.#watchedOf(node, g);
    if (!g || !watched) return;
    if (input.kind === "appended") for (const batch of input.batches) this.#appended(g, watched, batch);
    // A read with a witness has begun earlier. The check of the clients' histories covers it.
    if (input.kind === "linearize" && !input.witness)
      watched.reads.set(input.read, this.#factsOf(g.group).acknowledgedEnd);
  }

  #effect(node: NodeId, effect: Effect, groupOf: GroupOf): void {
    switch (effect.kind) {
      case "toLeader":
        for (const message of effect.messages) this.#sentToLeader(node, message, groupOf);
        return;
      case "toFollower":
        for (const message of effect.messages) this.#sentToFollower(message, groupOf);
        return;
      case "call":
        for (const call of effect.calls) this.#called(call, groupOf);
        return;
      case "openSession":
      case "closeSession":
      case "endSession":
      case "wake":
        return;
      default: {
        const g = groupOf(effect.group);
        const watched = g && this.#watchedOf(node, g);
        if (g && watched) this.#inGroup(node, g, watched, effect);
      }
    }
  }

  #inGroup(node: NodeId, g: Group, watched: Watched, effect: Extract<Effect, { group: number }>): void {
    const { chain, promises } = this.#factsOf(g.group);
    switch (effect.kind) {
      case "write":
        for (const batch of effect.batches) this.#appended(g, watched, batch);
        return;
      case "install": {
        const { index, digest } = effect.checkpoint;
        must(
          chain.committedAt(index) === hexOf(digest),
          `invariant 10: ${node} replaces the log of group ${g.group} by checkpoint ${index}, which is not committed`,
        );
        watched.digests = [];
        watched.base = index;
        this.#appended(g, watched, effect.checkpoint);
        promises.restarted(g.self);
        return;
      }
      case "truncate": {
        const { index } = effect;
        must(
          index >= watched.commit,
          `invariant 15: ${node} truncates group ${g.group} to ${index}, below its commit index ${watched.commit}`,
        );
        // Check only durable batches: the disk may have rejected the later ones.
        const held = watched.digests.slice(0, watched.durable);
        const lost = held.findIndex(
          (digest, at) => at >= index && digest !== undefined && digest === chain.committedAt(at),
        );
        must(lost < 0, `invariant 15: ${node} truncates group ${g.group} to ${index}, but batch ${lost} is committed`);
        watched.digests.length = Math.min(watched.digests.length, index);
        promises.truncated(g.self, index, watched.digests[index - 1]);
        return;
      }
      case "answerRead": {
        const acknowledged = watched.reads.get(effect.read) ?? 0;
        watched.reads.delete(effect.read);
        must(
          effect.index >= acknowledged,
          `invariant 8: ${node} answers a read of group ${g.group} from ${effect.index} batches, but ${acknowledged} were acknowledged before the read`,
        );
        return;
      }
      case "event":
        if (effect.event === "became leader" || effect.event === "became leader without a batch")
          this.#leads(g, effect.term, watched);
        must(
          !effect.event.startsWith("stopped: ") || effect.event === "stopped: the group was closed",
          `${node} stops group ${effect.group} by itself, ${effect.event}`,
        );
        return;
      default:
    }
  }

  /** Checks a message to a leader. */
  #sentToLeader(node: NodeId, message: FollowerMessage, groupOf: GroupOf): void {
    if (message.kind === "heartbeatResponse") return;
    const g = groupOf(message.group);
    if (!g) return;
    const { promises } = this.#factsOf(g.group);
    promises.term(g.self, message.term);
    if (message.kind !== "ack" && message.kind !== "fetch") return;
    const watched = this.#watchedOf(node, g);
    promises.durable(g.self, message.durable, watched?.digests[message.durable - 1]);
    if (message.kind === "ack" || !watched) return;
    must(message.replica === g.self, `invariant 14: ${g.self} fetches as ${message.replica}`);
    if (message.voted) {
      must(message.term === 1 && message.next === 1, `invariant 3: ${g.self} votes unasked with more than batch 0`);
      promises.vote(g.self, g.group, 1, g.log.voters[0] ?? "");
    }
    const nowMs = this.#timeline.nowMs;
    if (nowMs > watched.fetches.sinceMs + 1000) watched.fetches = { sinceMs: nowMs, count: 0 };
    watched.fetches.count += 1;
    must(watched.fetches.count <= fetchesMax, `invariant 11: ${node} fetches group ${g.group} too often`);
  }

  #sentToFollower(message: LeaderMessage, groupOf: GroupOf): void {
    const g = "group" in message ? groupOf(message.group) : undefined;
    if (g && "term" in message) this.#factsOf(g.group).promises.term(g.self, message.term);
  }

  #called(call: RaftCall, groupOf: GroupOf): void {
    const g = groupOf(call.group);
    if (!g) return;
    const { promises } = this.#factsOf(call.group);
    must(call.from === g.self, `invariant 14: ${g.self} sends calls as ${call.from}`);
    promises.term(g.self, call.term);
    // A candidate's vote for itself counts as promised once the candidate requests votes. Before that, a power cut may
    // undo the vote unnoticed.
    if (call.kind === "vote" && !call.pre) promises.vote(g.self, call.group, call.term, g.self);
    if (call.kind === "voted" && !call.pre && call.granted) promises.vote(call.from, call.group, call.asked, call.to);
  }

  /** @param term The term that the replica won. It may have adopted a later term in the same step. */
  #leads(g: Group, term: number, { digests }: Watched): void {
    const { leaders, chain, promises } = this.#factsOf(g.group);
    const other = leaders.get(term) ?? g.self;
    must(other === g.self, `invariant 1: ${g.self} and ${other} lead term ${term} of group ${g.group}`);
    // Votes of term 1 may arrive unasked after a restart. Only a sole voter wins before its term is durable.
    must(
      term > 1 || !leaders.has(term) || g.log.voters.length === 1,
      `invariant 1: ${g.self} wins term ${term} of group ${g.group} twice`,
    );
    leaders.set(term, g.self);
    const hasVoted = (voter: ReplicaId) => voter === g.self || promises.voteOf(voter, 1) === g.self;
    // A restored node's votes are no longer on record.
    const isElected = term > 1 || this.restored.size > 0 || isMajority(g.log.voters, hasVoted);
    must(isElected, `invariant 1: ${g.self} leads term 1 of group ${g.group} without a majority of votes`);
    // A paused candidate may win an old term while later leaders commit. It needs only the batches that were committed
    // in earlier terms.
    const committedEnd = chain.committedEndBefore(term);
    must(
      g.log.end >= committedEnd,
      `invariant 3: ${g.self} leads term ${term} of group ${g.group} with ${g.log.end} of ${committedEnd} committed batches`,
    );
    const last = committedEnd - 1;
    const isThere = last < g.log.base.index || digests[last] === undefined || digests[last] === chain.committedAt(last);
    must(isThere, `invariant 3: ${g.self} leads term ${term} of group ${g.group} without the committed batch ${last}`);
  }

  #appended(g: Group, watched: Watched, batch: BatchInfo): void {
    const digest = hexOf(batch.digest);
    const before = watched.digests[batch.index - 1];
    watched.digests.length = batch.index;
    watched.digests[batch.index] = digest;
    this.#factsOf(g.group).chain.link({ index: batch.index, term: batch.term, before }, digest);
  }

  #check(node: NodeId, g: Group): void {
    const watched = this.#watchedOf(node, g);
    if (!watched) return;
    const name = `${node}, group ${g.group}`;
    const { chain, forgot } = this.#factsOf(g.group);
    const { commit, base, durable } = g.log;
    must(g.term >= watched.term, `invariant 4: the term of ${name} goes from ${watched.term} to ${g.term}`);
    must(commit >= watched.commit, `invariant 4: the commit index of ${name} goes from ${watched.commit} to ${commit}`);
    must(base.index >= watched.base, `invariant 4: the base of ${name} goes from ${watched.base} to ${base.index}`);
    must(base.index < commit, `invariant 10: ${name} starts at batch ${base.index}, but the commit index is ${commit}`);
    // An old copy without a vote can regain its batches from a follower. The leader then never sees a shorter log.
    const lostEnd = forgot.get(g.self)?.end ?? 0;
    if (watched.durable < lostEnd) {
      const upstream = upstreamOf(g);
      if (upstream?.isAccepted && upstream.leads) watched.wasSeenShort = true;
      const isFromFollower = g.leaderHint === null && upstream?.leads === false;
      if (lostEnd <= durable && isFromFollower && !watched.wasSeenShort) forgot.delete(g.self);
    }
    watched.durable = durable;
    if (commit > watched.commit) {
      if (g.role.kind === "leader") this.#checkHeld(name, g, watched.digests);
      chain.committedTo(name, { term: g.term, commit }, watched.digests);
    }
    watched.term = g.term;
    if (g.pendingSaves === 0) watched.savedTerm = g.term;
    watched.commit = commit;
    watched.base = base.index;
    this.#checkBounds(name, g);
  }

  #checkBounds(name: string, { pendingFetches, role }: Group): void {
    const { creditBytes, messageMaxBytes, readsMax } = this.#settings;
    must(pendingFetches.size <= replicasMax, `invariant 11: ${name} has ${pendingFetches.size} pending fetches`);
    const nodes = new Set<NodeId>();
    for (const { node, inFlight, inFlightBytes } of pendingFetches.values()) {
      must(!nodes.has(node), `invariant 16: ${name} has two fetches of ${node}`);
      nodes.add(node);
      const maxBytes = creditBytes + messageMaxBytes;
      must(
        inFlight.length <= 1 || inFlightBytes <= maxBytes,
        `invariant 11: ${name} has ${inFlightBytes} bytes in flight`,
      );
    }
    if (role.kind !== "leader") return;
    must(role.reads.length <= readsMax, `invariant 11: ${name} has ${role.reads.length} pending reads`);
    must(role.progress.size <= replicasMax, `invariant 11: ${name} tracks ${role.progress.size} replicas`);
  }

  /**
   * Checks that committed batches are on the disks of a majority of the leader's voters. A voter doesn't count if a
   * restore from an old copy made it lose batches that it had acknowledged in this term.
   */
  #checkHeld(name: string, { group, term, log }: Group, digests: readonly (string | undefined)[]): void {
    const { forgot, promises } = this.#factsOf(group);
    const last = log.commit - 1;
    const without = log.voters.filter((voter) => {
      const key = `${nodeOf(voter)}/${group}/${voter}`;
      const watched = this.#watched.get(key);
      // A replica that is not open is assumed to hold the batches that it acknowledged. `opened` verifies that
      // assumption after a restart. If the disk was lost instead, the new disk holds a different replica, and the loss
      // is no worse than losing the disk just after the commit.
      const durable = watched ? watched.durable : promises.durableEnd(voter);
      const held = watched ? watched.digests : this.#closed.get(key);
      return durable <= last || held?.[last] !== digests[last] || forgot.get(voter)?.term === term;
    });
    must(
      2 * without.length < log.voters.length,
      `invariant 6: ${name} commits batch ${last}, which the disks of ${without.map(nodeOf).join()} do not hold`,
    );
  }

  #watchedOf(node: NodeId, g: Group): Watched | undefined {
    return this.#watched.get(keyOf(node, g));
  }

  #factsOf(group: number): GroupFacts {
    const known = this.#groups.get(group);
    if (known) return known;
    const facts = new GroupFacts(group);
    this.#groups.set(group, facts);
    return facts;
  }
}

/**
 * Checks that no replica grants a pre-vote to a candidate whose log is behind its own (Ongaro's thesis, section 9.6).
 * Otherwise terms would be wasted on elections that can't succeed. Only immediate responses are checked.
 */
function checkPreVotes(node: NodeId, calls: readonly RaftCall[], effects: readonly Effect[], groupOf: GroupOf): void {
  const sent = effects.flatMap((effect) => (effect.kind === "call" ? effect.calls : []));
  for (const call of calls) {
    const own = groupOf(call.group)?.log.last;
    if (call.kind !== "vote" || !call.pre || !own) continue;
    const { group, from, last } = call;
    const isBehind = last.term < own.term || (last.term === own.term && last.end < own.end);
    const isGranted = sent.some(
      (one) => one.kind === "voted" && one.pre && one.granted && one.group === group && one.to === from,
    );
    must(
      !isGranted || !isBehind,
      `${node} grants a pre-vote to ${from} in group ${group}, whose log is behind its own`,
    );
  }
}

function keyOf(node: NodeId, { group, self }: Pick<Group, "group" | "self">): string {
  return `${node}/${group}/${self}`;
}
