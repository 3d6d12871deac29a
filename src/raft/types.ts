/**
 * Types of the replication core: replica names, batches, messages and settings.
 * - A batch is an entry of the Raft log. Indexes and terms are numbers below 2^53, and ends are exclusive.
 * - A session is a two-way channel that a follower's node opens to a leader's node. All their groups share it.
 * - Times are milliseconds of a monotonic clock.
 * @module
 */
import type { BatchKind } from "../model/batch.ts";

export type NodeId = string;

/**
 * A replica's name: `NODE/DISK/GENERATION`. The generation counts how many times the group's log was lost on that disk.
 * A replica that lost its log or its disk gets a new name, because it may have forgotten a vote.
 */
export type ReplicaId = string;

export function replicaId(node: NodeId, disk: string, generation: number): ReplicaId {
  return `${node}/${disk}/${generation}`;
}

/** Stands for whichever replica of a group is on a node. */
export function anyReplicaOn(node: NodeId): ReplicaId {
  return replicaId(node, "0".repeat(32), 0);
}

/** Returns the node that hosts a replica. */
export function nodeOf(replica: ReplicaId): NodeId {
  return replica.slice(0, replica.lastIndexOf("/", replica.lastIndexOf("/") - 1));
}

/** Like a comparison with `nodeOf`, but creates no string. */
export function isOnNode(replica: ReplicaId, node: NodeId): boolean {
  return replica[node.length] === "/" && replica.startsWith(node);
}

/** Returns a replica's node and disk as `NODE/DISK`. */
export function diskOf(replica: ReplicaId): string {
  return replica.slice(0, replica.lastIndexOf("/"));
}

export interface BatchInfo {
  readonly index: number;
  readonly term: number;
  /** Chain digest of the log up to and including this batch. Equal digests mean equal logs. */
  readonly digest: Uint8Array;
  readonly kind: BatchKind;
  /** For `voters` batches and checkpoints: the voters from this batch on. */
  readonly voters?: readonly ReplicaId[];
  /** For checkpoints: the batch before the checkpoint. */
  readonly before?: PreviousBatch;
}

/** Term and digest of the batch before a given position. */
export interface PreviousBatch {
  readonly term: number;
  readonly digest: Uint8Array;
}

/** A batch with its stored bytes: header and payload. */
export interface Batch extends BatchInfo {
  readonly bytes: Uint8Array;
}

/** The end of a log: the term of the last batch, and the index after it. */
export interface LogEnd {
  readonly term: number;
  readonly end: number;
}

/** Whether a log that ends at `a` is less up to date than one that ends at `b`. */
export function endsBefore(a: LogEnd, b: LogEnd): boolean {
  return a.term < b.term || (a.term === b.term && a.end < b.end);
}

/** The group of a message, and the sender's term. */
interface Header {
  readonly group: number;
  readonly term: number;
}

/** Messages from follower to leader. A session delivers them in order. */
export type FollowerMessage =
  | (Header & {
      readonly kind: "fetch";
      /** Number of the fetch. The follower ignores responses to older fetches. */
      readonly id: number;
      readonly replica: ReplicaId;
      readonly next: number;
      /** The batch before `next`. */
      readonly before: PreviousBatch;
      readonly durable: number;
      /**
       * Flow-control window: the maximum number of unacknowledged bytes. One batch may always be sent, even if it is
       * larger.
       */
      readonly credit: number;
      readonly committedOnly: boolean;
      /**
       * The node is about to delete this replica. Only a leader accepts such a fetch, and the leader doesn't make the
       * replica a voter while the fetch is pending.
       */
      readonly leaving: boolean;
      /** The sender has voted for the group's first voter in term 1, and hasn't followed it yet (`first-election.ts`). */
      readonly voted?: boolean;
    })
  | (Header & {
      readonly kind: "ack";
      readonly durable: number;
      readonly credit: number;
      /** Set by the sending node: nobody reads its replica. */
      readonly isUnread?: boolean;
    })
  | (Header & { readonly kind: "unfetch" })
  | (Header & { readonly kind: "badBatch"; readonly index: number })
  /** Acknowledges heartbeat `n`. */
  | { readonly kind: "heartbeatResponse"; readonly n: number };

/** A replica that asks the leader for a read index, and its term after the read began. */
export interface Witness {
  readonly replica: ReplicaId;
  readonly term: number;
}

export type Fetch = Extract<FollowerMessage, { kind: "fetch" }>;

/** The sender's commit index. */
interface Committed {
  readonly commit: number;
  /** The sender's own lag (`lag.ts`): 0 if it is up to date, Infinity if unknown. Older versions don't report it. */
  readonly lagMs?: number;
}

/** Optional fields of `following`. Older versions omit them. */
interface Acceptance {
  /** Tells an observer that it needn't look any further. */
  readonly leads?: boolean;
  /** The end of the log, if the leader's commit index may still lack batches of earlier terms. Otherwise 0. */
  readonly unconfirmedEnd?: number;
}

/** Messages from leader to follower. Small messages may overtake batches in a session. */
export type LeaderMessage =
  | (Header & Committed & Acceptance & { readonly kind: "following"; readonly id: number })
  | (Header & {
      readonly kind: "batches";
      readonly id: number;
      readonly commit: number;
      readonly batches: readonly Batch[];
      /** Set by the receiving node: the batch at this index doesn't continue the log. */
      readonly bad?: number;
    })
  | (Header & Committed & { readonly kind: "commit" })
  | (Header & { readonly kind: "diverged"; readonly id: number; readonly atTerm: number; readonly end: number })
  /** `base` is the start of the leader's log: a committed checkpoint. */
  | (Header & { readonly kind: "restart"; readonly id: number; readonly base: number; readonly before: PreviousBatch })
  | (Header & { readonly kind: "notLeader"; readonly leader: ReplicaId | null })
  | { readonly kind: "notYet"; readonly group: number }
  | { readonly kind: "gone"; readonly group: number }
  /** The two logs have different batches at `index`. The leader verified its own log, and found it valid. */
  | (Header & { readonly kind: "disagree"; readonly index: number })
  /** Heartbeat `n`. `lastAcked` is the latest heartbeat whose response has arrived. */
  | { readonly kind: "heartbeat"; readonly n: number; readonly lastAcked: number };

interface CallHeader extends Header {
  readonly from: ReplicaId;
  readonly to: ReplicaId;
}

/** Messages outside sessions, batched per node. They may be lost, repeated or late. */
export type RaftCall =
  /** Requests a vote or a pre-vote. A request for a pre-vote carries the current term, and doesn't raise it. */
  | (CallHeader & { readonly kind: "vote"; readonly pre: boolean; readonly last: LogEnd })
  | (CallHeader & {
      readonly kind: "voted";
      readonly pre: boolean;
      /** The term of the request. */
      readonly asked: number;
      readonly granted: boolean;
      /** The leader that the voter knows, as a hint for the candidate. */
      readonly leader: ReplicaId | null;
    })
  /**
   * The sender leads this term, and the receiver should fetch from it. In a group that may be dormant, the call is meant
   * for whichever replica is on the node of `to`.
   */
  | (CallHeader & { readonly kind: "lead" })
  /** The leader transfers leadership: the receiver should campaign at once. */
  | (CallHeader & { readonly kind: "stepUp" })
  /** Responds to a `lead` message from an older term, so that its sender learns the current term. */
  | (CallHeader & { readonly kind: "outdated" });

export type ControlBatch =
  | { readonly kind: "leaderChange"; readonly term: number }
  | { readonly kind: "voters"; readonly voters: readonly ReplicaId[] };

/** Replication settings of a node. Times are milliseconds. */
export interface RaftSettings {
  readonly heartbeatMs: number;
  readonly electionMinMs: number;
  readonly electionMaxMs: number;
  /** Delay before an election when the leader is known to be gone: it stepped down, or its node refuses connections. */
  readonly earlyElectionMinMs: number;
  readonly earlyElectionMaxMs: number;
  /** Additional delay before a campaign, multiplied by the replica's rank: see `rank()` in `follower.ts`. */
  readonly rankMs: number;
  /** A replica that is more than this many batches behind can't become a voter or the next leader. */
  readonly catchUpMaxBatches: number;
  readonly messageMaxBytes: number;
  /** Flow-control window of a replica: unacknowledged bytes of one group. */
  readonly creditBytes: number;
  /**
   * Flow-control window of a node: unacknowledged bytes of all groups. While the window is full, no further batches are
   * read for that node.
   */
  readonly sessionCreditBytes: number;
  readonly callMaxGroups: number;
  /**
   * Maximum number of groups of a node that campaign at once. If thousands of groups campaigned together, their
   * timeouts would expire before the votes arrive, and none would get a leader.
   */
  readonly campaigningMaxGroups: number;
  /** Idle groups that wait for `campaigningMaxGroups` try again one by one, at this interval. */
  readonly campaignSlotMs: number;
  /** Limit on a node's concurrent transfers and changes of voters for placements. Each costs a batch and a round trip. */
  readonly reconcilingMaxGroups: number;
  /** Maximum number of pending linearizable reads of a group. */
  readonly readsMax: number;
  /**
   * Maximum number of uncommitted batches of a group. Further appends are rejected. Every replica keeps the digests of
   * these batches in memory, so their number must stay bounded while the followers' disks hang.
   */
  readonly uncommittedMaxBatches: number;
  /** A replica that may be dormant sleeps after this long without anything to do. */
  readonly quietMs: number;
  /** After an append of records, a leader stays awake for this long, because a wake costs as much as many appends. */
  readonly lingerMs: number;
  /** While more groups than this are awake on a node, its leaders don't linger. */
  readonly lingeringMaxGroups: number;
}

/** The settings of every node. Timeouts are those for near nodes: far ones get slack (`model/round-trip.ts`). */
export const lanSettings: RaftSettings = {
  heartbeatMs: 100,
  electionMinMs: 1000,
  electionMaxMs: 1500,
  earlyElectionMinMs: 50,
  earlyElectionMaxMs: 200,
  rankMs: 150,
  catchUpMaxBatches: 1000,
  messageMaxBytes: 256 * 1024,
  creditBytes: 1024 * 1024,
  sessionCreditBytes: 8 * 1024 * 1024,
  callMaxGroups: 256,
  campaigningMaxGroups: 256,
  campaignSlotMs: 1,
  reconcilingMaxGroups: 64,
  readsMax: 1000,
  uncommittedMaxBatches: 10_000,
  quietMs: 10_000,
  lingerMs: 300_000,
  lingeringMaxGroups: 10_000,
};
