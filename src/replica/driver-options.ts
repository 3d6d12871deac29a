import type { Clock } from "../host/clock.ts";
import type { Hash } from "../host/hash.ts";
import type { DataFolder } from "../log/state/types.ts";
import type { ReplicationTraces } from "../model/trace.ts";
import type { Effect } from "../raft/effects.ts";
import type { Input } from "../raft/inputs.ts";
import type { NodeId, RaftSettings } from "../raft/types.ts";
import type { PeerNet } from "./peer-net.ts";

export interface RaftDriverOptions {
  readonly node: NodeId;
  /** The data folder's disk id in hexadecimal, as in the names of replicas. */
  readonly disk: string;
  /** How many times the node has been started. */
  readonly incarnation: number;
  readonly folder: DataFolder;
  readonly net: PeerNet;
  readonly clock: Clock;
  readonly hash: Hash;
  readonly random: () => number;
  readonly settings: RaftSettings;
  /** The other nodes that copy every stream, and may be up. A corrupt log is repaired from them too. */
  readonly observers?: () => readonly NodeId[];
  /** Called after each step, before its effects run: for logs and metrics. */
  readonly stepped?: (input: Input, effects: readonly Effect[]) => void;
  /** Undefined if tracing is off. */
  readonly traces?: Pick<ReplicationTraces, "take"> | undefined;
  /**
   * Called with an error that indicates a bug, after which the process must exit. By default the error is thrown as an
   * uncaught exception.
   */
  readonly broken?: (error: unknown) => void;
}
