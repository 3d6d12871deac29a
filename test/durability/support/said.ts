/**
 * The instructions for the process under test (subject.ts), and its reports. Each report is one line of JSON, written
 * before the process continues, so that a kill loses none.
 * @module
 */

/** The instructions for one process. */
export interface Orders {
  /** The data folder. */
  readonly data: string;
  /** The file to which the logs are dumped after recovery. */
  readonly dump: string;
  /** The load to run until the process is killed. Without one, the process closes the folder and exits. */
  readonly load?: LoadOrders;
  /** First serial number for this process's payloads. */
  readonly firstSerial: number;
  /** First id for new groups. */
  readonly firstGroup: number;
  readonly seed: number;
  /** Fraction of the volume that appends leave free. Defaults to the log's own setting. */
  readonly freeSpaceReserve?: number;
}

/** An endless load. */
export interface LoadOrders {
  /** Number of groups to maintain. */
  readonly groups: number;
  /** Appends in flight across all groups. */
  readonly inFlight: number;
  /** Most appends go to the first `busyGroups` groups. One in eight goes to any group. */
  readonly busyGroups: number;
  readonly payloadBytes: { readonly from: number; readonly to: number };
  /** One in this many appends is too large for the journal; 0 for none. */
  readonly largeOneIn: number;
  readonly segmentMaxBytes: number;
  readonly unflushedMaxBytes: number;
  /** Changes that run continuously alongside the appends. */
  readonly changes: readonly Change[];
  /** If set, a full disk may reject appends, and changes begin only after this many rejections. */
  readonly changesAfterRejections?: number;
}

export type Change = "cut" | "remove" | "install" | "trim";

/** A group as recovery found it. Groups are listed in the order of the dump. */
export interface FoundGroup {
  readonly group: number;
  readonly baseIndex: number;
  /** Bytes of its batches in the dump. */
  readonly bytes: number;
  readonly term: number;
  readonly corruption?: string;
}

/** Everything that recovery found. */
export interface Found {
  readonly groups: readonly FoundGroup[];
  /** Paths of the files below `groups/`, in no particular order. */
  readonly files: readonly string[];
}

export type SubjectReport =
  | readonly ["opening"]
  | readonly ["open", { readonly kind: string; readonly keptBytes: number; readonly truncatedBytes: number }]
  | readonly ["found", Found]
  /** Start or end of a phase in which the process may be killed. */
  | readonly ["begins", string]
  | readonly ["over", string]
  | readonly ["making" | "made" | "removing" | "removed", number]
  /** Group, index, serial, first half of the digest in hexadecimal. */
  | readonly ["acked", number, number, number, string]
  /** Group and index. */
  | readonly ["cutting" | "cut" | "trimming" | "trimmed" | "installing" | "installed", number, number]
  /** Group, serial and cause: the disk was full, and the batch was not written. */
  | readonly ["rejected", number, number, string]
  /** Group and cause: the pending change was rejected for lack of space. */
  | readonly ["unchanged", number, string]
  /** Group and term: this replica's vote is durable. */
  | readonly ["voted", number, number]
  | readonly ["failed", string];
