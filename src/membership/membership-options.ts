/**
 * The settings and dependencies of `Membership`.
 * @module
 */
import type { Logger } from "pino";
import { type GossipSettings, gossipSettings } from "../gossip/settings.ts";
import type { Clock } from "../host/clock.ts";
import type { Disk } from "../host/disk.ts";
import type { Hash } from "../host/hash.ts";
import type { Random } from "../host/random.ts";
import type { ClusterOptions } from "../model/cluster-options.ts";
import type { DataFolderError } from "../model/disk-errors.ts";
import type { NodeId } from "../raft/types.ts";
import type { Resolve } from "./seeds.ts";
import type { ThrottledLog } from "./throttled-log.ts";
import type { JoinResponse, MemberNet } from "./types.ts";

export interface MembershipSettings {
  /** Interval at which the seeds are resolved and probed while gossip knows no other member, or misses a voter. */
  readonly probeIntervalMs: number;
  /** Interval at which the seeds are resolved and probed otherwise. */
  readonly slowProbeIntervalMs: number;
  readonly gossip: GossipSettings;
}

export interface MembershipOptions {
  readonly nodeId: NodeId;
  /** The disk id, hexadecimal. */
  readonly diskId: string;
  /** The cluster that the data folder belongs to, if any. */
  readonly clusterId?: string;
  readonly options: ClusterOptions;
  readonly version: string;
  /** The advertised peer address, `HOST:PORT`. */
  readonly peerAddress: string;
  /** The advertised URL of the API port. */
  readonly apiUrl: string;
  /** Path of the data folder, which holds the file `bootstrap`. */
  readonly folder: string;
  /** Whether the data folder that was opened is still at its path, with the same disk id. */
  readonly hasFolder: () => Promise<boolean>;
  /**
   * Called when the process must exit: its data folder is in use by another process, is a copy, or was declared lost.
   */
  readonly mustEnd: (why: DataFolderError) => void;
  /** Whether the data folder was empty at the start, and has no stream yet. Only such a folder takes over a peer's epochs. */
  readonly isEmpty: () => boolean;
  /** Whether the catalogue lists the disk of a node as lost; the disk's id is hexadecimal. */
  readonly isLost: (node: NodeId, diskId: string) => boolean;
  /** Returns the response to a join request, or undefined while this node has no cluster. */
  readonly firstBatch: () => JoinResponse | undefined;
  /** The levels that the catalogue lists. A node that lacks one may not join. */
  readonly requiredLevels?: () => readonly string[];
  /** The nodes that vote in the cluster, as far as this node knows. */
  readonly voters?: () => readonly NodeId[];
  readonly net: MemberNet;
  readonly resolve: Resolve;
  readonly throttledLog: ThrottledLog;
  readonly clock: Clock;
  readonly random: Random;
  readonly disk: Disk;
  readonly hash: Hash;
  readonly logger: Logger;
  readonly settings?: Partial<MembershipSettings>;
}

export const defaultMembershipSettings: MembershipSettings = {
  probeIntervalMs: 1_000,
  slowProbeIntervalMs: 30_000,
  gossip: gossipSettings("lan"),
};
