/**
 * The state of one replica of a group. `step.ts` lists the inputs, and the modules that handle them.
 * @module
 */

import { LogView, type OpenedLog } from "./log-view.ts";
import { type NodeId, nodeOf, type ReplicaId } from "./types.ts";
import { UnsentMessages } from "./unsent-messages.ts";

/** The node from which a follower fetches, usually the leader's node, and the state of that fetch. */
export interface Upstream {
  readonly node: NodeId;
  /** The replica on that node. */
  readonly replica: ReplicaId;
  /** Whether only a leader may accept the latest fetch. True if this replica is a voter, or is leaving. */
  requiresLeader: boolean;
  /**
   * The latest fetch announced that the local node wants to delete this replica. The local node may do so once the
   * fetch is accepted.
   */
  isLeaving: boolean;
  /** Fetches carry this replica's vote of term 1, until the upstream has responded as the leader. */
  carriesVote: boolean;
  /** Number of the latest fetch, or 0 while the session is being opened. */
  id: number;
  /** The other replica accepted the latest fetch. */
  isAccepted: boolean;
  /** This log is known to equal the upstream's below this index. 0 until the fetch is accepted. */
  matched: number;
  /** The highest commit index that the upstream reported for this fetch. */
  reportedCommit: number;
  /**
   * The commit index when the fetch was accepted. A new leader may not know yet what earlier leaders committed: then
   * this is the end of its log.
   */
  initialCommit: number;
  /** Undefined if this replica has the batches below `reportedCommit`. */
  behind: Behind | undefined;
  /** The upstream said that it leads when it accepted the fetch. */
  leads: boolean;
  /** When the upstream itself was last up to date. Undefined if it is now. */
  lagsSinceMs: number | undefined;
  /** False for an older version. */
  reportsLag: boolean;
  /** The log is about to be replaced by the checkpoint at this index. */
  restartAt: number | undefined;
  /** After a mismatch with the upstream, this replica verified its own log and found it valid. */
  ownLogIsValid: boolean;
  /** When the latest fetch was sent. */
  fetchedAtMs: number;
  /** The durable end that the latest fetch reported. */
  fetchedDurable: number;
  /** The time at which to send the fetch again, or 0 if no retry is scheduled. */
  retryAtMs: number;
  /** If set, the next fetch is sent as soon as the new checkpoint is installed, without waiting for `retryAtMs`. */
  waitsForInstall: boolean;
}

/** The state of a follower that lacks committed batches. */
export interface Behind {
  /** When it last had everything that was committed. -Infinity if that isn't known. */
  readonly currentAtMs: number;
  /** The commit index that it is working toward. Once it is there, `currentAtMs` becomes `commitAtMs`. */
  readonly commit: number;
  /** A time at which `commit` was the group's commit index. */
  readonly commitAtMs: number;
  /** Since when it has been working toward `commit`. */
  readonly sinceMs: number;
}

/**
 * The flow-control windows of a session. While the `main` window is full, groups with little to send use the `reserve`.
 */
export type WindowName = "main" | "reserve";

/** A fetch that this replica serves. Leaders serve all fetches, other voters only those for committed batches. */
export interface PendingFetch {
  readonly replica: ReplicaId;
  readonly node: NodeId;
  readonly id: number;
  /** The fetching node wants to delete its replica, so that replica must not become a voter. */
  readonly isLeaving: boolean;
  readonly acceptedAtMs: number;
  /** Number of committed batches that the fetching replica lacked at `acceptedAtMs`. */
  readonly initialLag: number;
  /** Index of the next batch to send. */
  next: number;
  /** The durable end that the fetching replica last reported. */
  durable: number;
  /** The fetching replica's flow-control window, in bytes. */
  credit: number;
  /** Batches that were sent but not yet acknowledged, one entry per message. */
  readonly inFlight: { readonly end: number; readonly bytes: number; readonly window: WindowName }[];
  inFlightBytes: number;
  /** Bytes of the flow-control window that are reserved for the read in progress, or 0. */
  reservedBytes: number;
  /** The window in which they are reserved. */
  reservedIn: WindowName;
  /** The index up to which the latest read was asked for batches. */
  readBelow: number;
  /** That read found more than fits into one message. */
  hasBacklog: boolean;
  /** As in the latest `ack`. Only the network uses this, to decide which messages are urgent. */
  isUnread: boolean;
  /** The commit index that was last sent. */
  sentCommit: number;
  /** The start of this replica's lag, as last sent. Undefined if it was reported as up to date. */
  lagsSinceMs: number | undefined;
}

/** The leader's view of another replica. */
export interface Progress {
  /** Batches below this index match the leader's log, and are durable on the replica. */
  durable: number;
  /** The latest heartbeat that the replica acknowledged while its fetch was pending. */
  ackedHeartbeat: number;
  /**
   * The replica reported a lower durable end than before. It may have lost a vote as well, so it doesn't count toward
   * any majority in this term.
   */
  hasLostData: boolean;
  /** The replica ended its fetch, because it moved to a higher term or to another leader. */
  hasLeft: boolean;
}

/** A linearizable read that waits until a majority confirms the leader. */
export interface WaitingRead {
  readonly read: number;
  /**
   * The read index: the leader's commit index when the read arrived. If `LeaderRole.confirmed` was still false at that
   * time, the index is undefined until `confirmed` becomes true.
   */
  index: number | undefined;
  /** The read is answered when a majority has acknowledged this heartbeat, or a later one. */
  heartbeat: number;
}

/** A replica's role. Each variant has only the fields that are valid in that role. */
export type Role =
  | {
      readonly kind: "follower";
      upstream: Upstream | undefined;
      /** The time at which the replica requests pre-votes, unless it has found a leader by then. */
      campaignAtMs: number;
      /** Equals `campaignAtMs` while the campaign waits only for those of other idle groups. */
      readonly slotAtMs?: number;
    }
  | {
      readonly kind: "prospective";
      upstream: Upstream | undefined;
      readonly granted: Set<ReplicaId>;
      /** The votes of this term's election, if it timed out. Late votes may still complete a majority. */
      votes: Set<ReplicaId> | undefined;
      /**
       * The time at which the group stops counting toward `campaigningMaxGroups`. It counts only briefly, because the
       * other voters may be down and never respond. Set to Infinity once that time has passed.
       */
      countsUntilMs: number;
      retryAtMs: number;
    }
  | { readonly kind: "candidate"; readonly granted: Set<ReplicaId>; retryAtMs: number; readonly first?: FirstElection }
  | LeaderRole
  /** An invariant was violated, or two valid logs conflict. The replica leaves replication, and keeps its data. */
  | { readonly kind: "stopped"; readonly why: string };

/** The candidacy of a new group's first voter. */
export interface FirstElection {
  readonly sinceMs: number;
  /** Until this time the other replicas are expected to fetch by themselves, and get no calls. */
  readonly quietUntilMs: number;
  askAtMs: number;
}

/** How the votes of term 1 reach a new group's first voter: in fetches, or on request while a node may be older. */
export type FirstVotes = "unasked" | "asked";

interface Transfer {
  readonly to: ReplicaId;
  readonly untilMs: number;
  /** The target was told to campaign. */
  isRequested: boolean;
  /** The term's first batch is needed if the transfer fails. */
  defersLeaderChange?: true;
}

export interface LeaderRole {
  readonly kind: "leader";
  readonly electedAtMs: number;
  readonly progress: Map<ReplicaId, Progress>;
  /** The commit index covers everything that earlier leaders committed, so reads can be answered. */
  confirmed: boolean;
  /** The first batch of this term (Raft's no-op): not proposed, proposed, or its index once it has been appended. */
  leaderChange: "none" | "proposed" | number;
  /** The index after the highest batch that was sent to any replica. */
  sentEnd: number;
  /** When this leader last appended records. */
  appendedAtMs: number;
  /** The time at which the leader next announces itself, with a `lead` message, to voters that aren't fetching. */
  announceAtMs: number;
  /** The interval between repeated `lead` messages. It doubles each time. */
  announceGapMs: number;
  /** When the leader lost its majority of followers. Undefined while it has one. */
  quorumLostAtMs: number | undefined;
  /**
   * When the leader's own disk fell behind those of a majority of the voters. Cleared by each local sync. Undefined
   * while the disk keeps up.
   */
  diskBehindSinceMs: number | undefined;
  /** A replica with `hasLostData` is up to date again. The leader starts a new term, in which that replica counts. */
  needsNewTerm: boolean;
  readonly reads: WaitingRead[];
  transfer: Transfer | undefined;
  /** The requested change of voters. It may still be waiting for the first commit of this term. */
  change: VotersChange | undefined;
}

export interface VotersChange {
  readonly voters: readonly ReplicaId[];
  readonly force: boolean;
  isProposed: boolean;
  /** Index of its `voters` batch, once that is appended. */
  index: number | undefined;
}

/** Term and vote: durable before any message that depends on them is sent. */
export interface HardState {
  readonly term: number;
  readonly votedFor: ReplicaId | null;
}

/**
 * The *floor*: where this replica's log ended before a checkpoint replaced that log. The discarded batches may be
 * committed. So the replica doesn't campaign until its log reaches the floor again, and never votes for a candidate
 * whose log ends below the floor.
 */
export interface LogFloor {
  readonly term: number;
  /** Index of the last discarded batch. */
  readonly index: number;
}

/** The stored state of a group. */
export interface OpenedGroup {
  readonly group: number;
  readonly self: ReplicaId;
  readonly hardState: HardState;
  readonly floor: LogFloor;
  readonly log: OpenedLog;
  /** The commit index that the disk has recorded. The replica may begin with a lower one. */
  readonly recordedCommit?: number;
  /** Whether the replica sleeps while it is idle, once the node allows dormancy. Default: false. */
  readonly mayBeDormant?: boolean;
  /** A request already waits for a leader. */
  readonly isLeaderNeeded?: boolean;
  /** Set if the log has just been created, in term 1, for a new stream. */
  readonly firstVotes?: FirstVotes | undefined;
}

/** The numbers with which a replica begins to count its fetches and the generations of its log. */
export interface FirstNumbers {
  readonly fetchId: number;
  readonly generation: number;
}

/** One replica of a group. */
export interface Group {
  readonly group: number;
  readonly self: ReplicaId;
  term: number;
  votedFor: ReplicaId | null;
  floor: LogFloor;
  readonly log: LogView;
  role: Role;
  /** The leader, as far as this replica knows. */
  leaderHint: ReplicaId | null;
  /** The voter that this replica last asked about the leader. */
  askedVoter: ReplicaId | undefined;
  readonly pendingFetches: Map<ReplicaId, PendingFetch>;
  lastFetchId: number;
  /** Number of writes of term, vote and floor that aren't durable yet. The messages in `unsent` wait for them. */
  pendingSaves: number;
  readonly unsent: UnsentMessages;
  /** A mismatch between this log and another one. It is set while this replica verifies its own log. */
  mismatch: Mismatch | undefined;
  /** A corrupt range of this log is being replaced. The replica neither fetches nor campaigns meanwhile. */
  repairing: boolean;
  /** The value of `log.durable` when the log last rejected a batch from the upstream. */
  rejectedAt: number;
  /**
   * Whether the commit index covers all batches that were committed when this replica started. While this is false,
   * clients may have read beyond the commit index before the restart.
   */
  commitIsCurrent: boolean;
  readonly mayBeDormant: boolean;
  /** See `OpenedGroup`. The stored log must not be truncated below it. */
  readonly recordedCommit: number;
  /** When the replica last had something to do. */
  activeAtMs: number;
  /** Since when the replica has had no word from a leader, even through its upstream. Undefined while it has. */
  leaderlessSinceMs: number | undefined;
  /** Whether the replica has had such word since it was opened, and since it last stepped down for lack of a majority. */
  wasLed: boolean;
  /** When the first election began. -Infinity unless this process has created the log for a new group. */
  createdAtMs: number;
  /** Until this time, something waits for a leader. */
  neededUntilMs: number;
}

/** Two replicas have different batches with the same index and term, or this log is corrupt. */
export type Mismatch =
  /** A read of this log found corrupt bytes. */
  | { readonly kind: "self" }
  /** The upstream sent batches that don't continue this log, or reported a conflict with `disagree`. */
  | { readonly kind: "upstream"; readonly node: NodeId; readonly index: number }
  /** A follower's fetch contradicts this log, or the follower verified its own log and sent `badBatch`. */
  | { readonly kind: "follower"; readonly node: NodeId; readonly index: number; readonly otherLogIsValid: boolean };

/** Creates the state of a replica that starts or wakes: a follower that knows no leader. */
export function openGroup(
  opened: OpenedGroup,
  campaignAtMs: number,
  first: FirstNumbers = { fetchId: 0, generation: 0 },
): Group {
  const { group, self, hardState, floor, mayBeDormant = false } = opened;
  const log = new LogView(opened.log);
  log.generation = first.generation;
  // With a single voter, every durable batch is committed.
  const isSole = isOnlyVoter({ log, self });
  if (isSole) log.commitTo(log.end);
  // If the log has a higher term than the saved state, this replica has saved no vote in that term.
  const isNewer = log.last.term > hardState.term;
  return {
    group,
    self,
    floor,
    log,
    leaderHint: null,
    askedVoter: undefined,
    pendingFetches: new Map(),
    lastFetchId: first.fetchId,
    pendingSaves: 0,
    unsent: new UnsentMessages(),
    term: isNewer ? log.last.term : hardState.term,
    // rule restart-keeps-vote: a replica that forgot its vote could vote twice in one term
    votedFor: isNewer ? null : hardState.votedFor,
    // rule restart-as-follower: a leader may have lost batches that it sent before a crash, so it can't resume its term
    role: {
      kind: "follower",
      upstream: undefined,
      campaignAtMs: isSole ? Number.POSITIVE_INFINITY : campaignAtMs,
    },
    mismatch: undefined,
    repairing: false,
    rejectedAt: 0,
    commitIsCurrent: isSole,
    mayBeDormant,
    recordedCommit: opened.recordedCommit ?? 0,
    activeAtMs: 0,
    leaderlessSinceMs: undefined,
    wasLed: false,
    createdAtMs: Number.NEGATIVE_INFINITY,
    neededUntilMs: 0,
  };
}

/** The upstream of a follower. Undefined for a leader, and for a replica that is still looking for an upstream. */
export function upstreamOf({ role }: Group): Upstream | undefined {
  return role.kind === "follower" || role.kind === "prospective" ? role.upstream : undefined;
}

export function isUnanswered({ id, isAccepted, retryAtMs }: Upstream): boolean {
  return id > 0 && !isAccepted && retryAtMs === 0;
}

/** Whether the replica leads, or another one has accepted its fetch. */
export function hasUpstreamOrLeads(g: Group): boolean {
  return g.role.kind === "leader" || upstreamOf(g)?.isAccepted === true;
}

/** Whether the leader is on the given node, according to `leaderHint`. */
export function isLeaderOn({ leaderHint }: Group, node: NodeId | undefined): boolean {
  return leaderHint !== null && nodeOf(leaderHint) === node;
}

export function isOnlyVoter({ log, self }: Pick<Group, "log" | "self">): boolean {
  return log.voters.every((voter) => voter === self);
}

/** Whether a group counts toward `campaigningMaxGroups`. */
export function isCampaigning({ role }: Group): boolean {
  return role.kind === "candidate" || (role.kind === "prospective" && role.countsUntilMs !== Number.POSITIVE_INFINITY);
}

/**
 * Whether a voter counts toward this leader's majorities: for commits, reads, leadership transfers and changes of
 * voters.
 */
export function countsForQuorum(g: Group, role: LeaderRole, voter: ReplicaId): boolean {
  return voter === g.self || role.progress.get(voter)?.hasLostData !== true;
}

/**
 * Whether the leader has committed a batch of its own term. From then on, any batch of an earlier term that is still
 * uncommitted can never be committed.
 */
export function hasCommittedInTerm({ log }: Group, { leaderChange }: LeaderRole): boolean {
  return typeof leaderChange === "number" && log.commit > leaderChange;
}

/** Whether `counted` returns true for more than half of the voters. */
export function isMajority(voters: readonly ReplicaId[], counted: (voter: ReplicaId) => boolean): boolean {
  let count = 0;
  for (const voter of voters) if (counted(voter)) count += 1;
  return 2 * count > voters.length;
}

/** Returns the highest value that a majority of the voters has reached. */
export function majorityValue(voters: readonly ReplicaId[], reached: (voter: ReplicaId) => number): number {
  const values = voters.map(reached);
  let highest: number | undefined;
  // For a few voters, this is several times as fast as sorting.
  for (const value of values) {
    let count = 0;
    for (const other of values) if (other >= value) count += 1;
    if (2 * count > values.length) highest = Math.max(value, highest ?? value);
  }
  return highest ?? 0;
}

/** Returns the leader's view of a replica. Creates it if necessary. */
export function progressOf(role: LeaderRole, replica: ReplicaId): Progress {
  const known = role.progress.get(replica);
  if (known) return known;
  const progress = { durable: 0, ackedHeartbeat: 0, hasLostData: false, hasLeft: false };
  role.progress.set(replica, progress);
  return progress;
}

/** Returns the pending fetch of a node. A node has at most one replica of a group. */
export function pendingFetchOf(g: Group, node: NodeId): PendingFetch | undefined {
  for (const pending of g.pendingFetches.values()) if (pending.node === node) return pending;
  return undefined;
}
