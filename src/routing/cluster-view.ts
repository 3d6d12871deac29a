/**
 * The interface through which the API port's handlers use the cluster. `standalone-cluster.ts` implements it for a
 * standalone node.
 * @module
 */

import type { MetaChange } from "../catalogue/change.ts";
import type { Exposure } from "../model/exposure.ts";
import type { LossPlan } from "../model/loss-plan.ts";
import type { Member } from "../model/member.ts";
import type { Notice } from "../model/notice.ts";
import type { Requester } from "../stream/types.ts";
import type { StoredPolicy, StoredTokens } from "../wire/catalogue.ts";
import type { Downgrade } from "../wire/downgrade.ts";
import type { ClusterArchives } from "./archive-view.ts";
import type { Features } from "./first-use.ts";
import type { Peers } from "./peers.ts";

/** The cluster, as one of its nodes knows it. */
export interface ClusterStatus {
  /** 32 hexadecimal digits. */
  readonly id: string;
  /** The leader of `_meta`, the stream that holds the cluster's metadata. Undefined if none is known. */
  readonly leader: string | undefined;
  /** The term of that leader. */
  readonly term: number;
  /** Voters of `_meta`, sorted by id. */
  readonly voters: readonly string[];
  readonly votersWanted: number;
  /** The seeds that belong to a newer cluster. */
  readonly newerClusterNodeIds?: readonly string[];
  /** The number of streams, excluding system streams. */
  readonly streams: number;
  /** The number of system streams that the servers' `leads` and `holds` include. Absent for a standalone node. */
  readonly systemStreams?: number;
  /** The catalogue hasn't caught up since this node started, so the numbers of streams may be wrong. */
  readonly streamsUnknown?: boolean;
  /**
   * Streams without a known leader. This node can detect a missing leader only for `_meta`, for streams with a replica
   * on this node, and for streams whose nodes are all down.
   */
  readonly leaderless: Some<LeaderlessStream>;
  /** Names of streams that this node leads and that have too few replicas. Absent for a standalone node. */
  readonly underReplicated?: Some<string>;
  /** All known nodes, ordered by id. */
  readonly servers: readonly ServerStatus[];
  /** Whether the nodes can be downgraded to the previous release. */
  readonly downgrade?: Downgrade;
}

/** The first items of a long list, and the length of the whole list. */
export interface Some<T> {
  readonly count: number;
  readonly first: readonly T[];
}

export interface LeaderlessStream {
  readonly name: string;
  /** The stream's voters. */
  readonly voters: readonly string[];
  /** Voters that restarted with a different disk, and so lost their copy. */
  readonly replaced: readonly string[];
  /** The nodes that should hold the stream. Absent for `_meta`. */
  readonly placement?: readonly string[];
  /** The end of the local copy, from which `voters` was read. Absent without a copy. */
  readonly last?: { readonly term: number; readonly end: number };
}

/** A member, with its load and health. */
export interface ServerStatus extends Member {
  /**
   * When the member entered its current state, in microseconds since 1970 by this node's clock. Undefined if that was
   * before this node started.
   */
  readonly stateSinceMicros: number | undefined;
  /** Names of the streams that the member leads. Only streams with a replica on this node are included. */
  readonly leads: Some<string>;
  /** Number of streams placed on the member. */
  readonly holds: number;
  /** Undefined if unknown. */
  readonly health: ServerHealth | undefined;
  /** The member's largest lag among the streams that this node leads. Undefined if the member doesn't lag. */
  readonly lag: ServerLag | undefined;
  /**
   * Serial number of the member's certificate, if this node rejects the member because the access policy blocks that
   * certificate.
   */
  readonly blockedSerialNumber?: string | undefined;
  /** Whether an operator has removed the member from the voters. */
  readonly isRemoved?: boolean;
}

/** A node's report about its security. `exposures` lists the ways in which unauthenticated callers can use it. */
export interface SecurityReport {
  readonly exposures?: readonly Exposure[];
  readonly notices?: readonly Notice[];
  /** Serial number of its peer certificate, as `serialNumberOf()` returns it. Absent if it has none. */
  readonly peerSerialNumber?: string | undefined;
  /** Whether clients can authenticate with certificates, as administrators do. */
  readonly takesClientCertificates?: boolean;
}

/** The options that must be the same on all nodes. */
export interface SharedOptions {
  /** Fingerprints of the node's push keys. Absent if push is off. */
  readonly pushKeys?: readonly string[] | undefined;
  /** Absent if the node has no archive. */
  readonly archiveLocation?: string | undefined;
}

/** Health of a node. `why` is a human-readable sentence. */
export type ServerHealth = SecurityReport &
  SharedOptions &
  (
    | { readonly kind: "serving" }
    | { readonly kind: "starting"; readonly why: string }
    /** `rejectsAppends`: the node's disk is full, so another node should lead its streams. */
    | { readonly kind: "degraded"; readonly why: string; readonly rejectsAppends?: boolean }
    | { readonly kind: "stopping"; readonly why: string }
  );

/** How far a node lags. Unknown values are absent. */
export interface ServerLag {
  /** The stream in which the node lags most. */
  readonly stream: string;
  /** Committed batches of that stream that the node lacks. */
  readonly batches?: number;
  /** Approximate size of these batches. */
  readonly bytes?: number;
  /** Time since the first missing batch was appended. */
  readonly ms?: number;
  readonly reason: LagReason;
  /** Number of streams in which the node lags. */
  readonly streams: number;
}

/**
 * `catching_up`: the node is receiving missing batches. `not_following`: it doesn't replicate from the leader. `slow`:
 * its flow-control window is used up, and its lag has grown since it began to fetch.
 */
export type LagReason = "catching_up" | "not_following" | "slow";

/**
 * Selects the streams that should get a new leader. `to` names that leader. If `to` is undefined, the eligible node
 * that leads the fewest streams is chosen.
 */
export type LeadershipRequest =
  | { readonly kind: "stream"; readonly name: string; readonly to: string | undefined }
  | { readonly kind: "node"; readonly id: string; readonly to: string | undefined }
  | { readonly kind: "spread" };

/** How many leadership transfers succeeded, and how many failed. `failure` is the first error. */
export interface LeadershipMoved {
  readonly moved: number;
  readonly failed: number;
  readonly failure: string | undefined;
}

export interface RecoveryRequest {
  /** The nodes whose disks are permanently lost. */
  readonly lostNodes: readonly string[];
  /** The losses that the operator accepts. Undefined for a dry run. */
  readonly accepted: "any" | Pick<LossPlan, "subject" | "losses" | "epoch"> | undefined;
}

export interface RecoveryReport {
  /** Empty if the leader is too old for plans. */
  readonly clusterId: string;
  readonly streams: readonly RecoveredStream[];
  /** The nodes that may have copies, and don't answer. */
  readonly down: readonly string[];
  /** The number of further lost streams, which need another plan. */
  readonly unlisted?: number;
  /** See `LossPlan`. */
  readonly epoch?: number | undefined;
  /** The paths of the folders with corrupt copies, by node. */
  readonly dataFolders?: Readonly<Record<string, string>>;
}

/** A stream that permanently lost a majority of its copies. */
export interface RecoveredStream {
  readonly id: number;
  readonly name: string;
  /** The node with the most complete copy. Undefined if there is none: the stream starts again, empty. */
  readonly node: string | undefined;
  /** The end of that copy. Later records are lost. */
  readonly endOffset: number;
  /** The term of that copy's last batch. */
  readonly term: number;
  /** Nodes whose copies are lost. */
  readonly lost: readonly string[];
  /** Other nodes whose copies are corrupt. */
  readonly corrupt: readonly string[];
  /** Nodes that may have other copies on a disk that doesn't run. The operator must start or name them. */
  readonly missing: readonly string[];
  /** The stream has a leader again. */
  readonly isRecovered: boolean;
  /** The copy on `node` must be repaired first. */
  readonly isCorrupt?: true;
}

/**
 * Changes to a cluster. Any node accepts these requests. Each change succeeds, or is rejected with `cluster_refused`
 * (impossible in the current state), `invalid_field` (no such node or stream) or `not_ready` (outcome unknown, or not
 * complete yet). A forwarded request is never forwarded again.
 */
export interface ClusterChanges {
  /** Resolves with the voters once `node` is one of them. */
  addVoter(node: string, requester: Requester): Promise<readonly string[]>;
  /**
   * Resolves with the voters once `node` isn't one of them any more. With `force`, the node is removed even if other
   * voters are down.
   */
  removeVoter(node: string, force: boolean, requester: Requester): Promise<readonly string[]>;
  transferLeadership(request: LeadershipRequest, requester: Requester): Promise<LeadershipMoved>;
  /** Reports the streams that have lost a majority of their copies, and recovers them if their loss is accepted. */
  recoverStreams(request: RecoveryRequest, requester: Requester): Promise<RecoveryReport>;
  /**
   * Changes the catalogue: passes the gate for the change's features, and has the leader append it. The change's row in
   * `changeKinds` must have a `request`, which may add errors of its own.
   */
  propose(change: MetaChange, requester: Requester): Promise<void>;
}

/** The nodes that replicate a stream. */
export interface StreamNodes {
  /** Sorted by id. */
  readonly voters: readonly string[];
  /** Undefined if none is known. */
  readonly leader: string | undefined;
}

/** The cluster, as a node sees and changes it. */
export interface ClusterView extends ClusterChanges {
  /**
   * @param namesMax Limit on the number of streams in each list of the status.
   * @param options.isDiscovery The facts about streams may be a minute old. Those about nodes are current.
   */
  describe(namesMax: number, options?: { readonly isDiscovery?: boolean }): Promise<ClusterStatus>;
  /** The voters and the leader of a stream, as the local replica knows them. Without one, the stream's placement. */
  replicasOf(streamId: number): StreamNodes;
  /**
   * Calls `listener` when nodes, voters or leaders change, until the returned function is called.
   * @param options.isDiscovery Leaves out the changes of streams, unless a leader is replaced.
   */
  onChange(listener: () => void, options?: { readonly isDiscovery?: boolean }): () => void;
  /** Returns the access policy, including all changes made before the call. Undefined until a policy is set. */
  policy(requester: Requester): Promise<StoredPolicy | undefined>;
  readonly tokens: ClusterTokens;
  archives(): ClusterArchives;
  readonly features: Features;
  /** Absent on a standalone node. */
  readonly peers?: Pick<Peers, "call"> | undefined;
}

/** This node's view of the access tokens in the catalogue. */
export interface ClusterTokens {
  /** The tokens by id. Undefined until the first token is created. */
  readonly all: StoredTokens | undefined;
  /**
   * Resolves once `all` reflects every change that was acknowledged before the call. Rejects if the cluster can't be
   * reached.
   */
  caughtUp(): Promise<void>;
  /** Calls `listener` after changes, until the returned function is called. */
  onChange(listener: () => void): () => void;
}

/** Every released client discovers the nodes with this `names_max`, and checks a node with 1. */
export const discoveryNamesMax = 100;
