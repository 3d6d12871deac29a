import { hex } from "../../base/units.ts";
import type { ArchiveList } from "../../model/archive-list.ts";
import { TailraceError } from "../../model/errors.ts";
import type { LocalStream } from "../../stream/local-stream.ts";
import type { ArchivedPart } from "../../stream/types.ts";

/** The questions reject if no suitable node answers. */
export interface ClusterLogs {
  /** False while the node starts or stops. */
  isServing(): boolean;
  /** Resolves once this node's catalogue has every change that was committed before the call. */
  caughtUp(): Promise<void>;
  /** According to any replica, so that it wakes no stream. Undefined if the stream has no list. */
  partOf(stream: LocalStream): Promise<ArchivedPart | undefined>;
  /** According to the leader. */
  historyOf(stream: LocalStream): Promise<History>;
  /** According to the leader. Undefined beyond the log's end. @throws {TailraceError} `below_log_start` */
  digestAt(stream: LocalStream, index: number): Promise<Uint8Array | undefined>;
}

export interface History {
  readonly part: ArchivedPart | undefined;
  /** Undefined if it has no kept record. */
  readonly list: ArchiveList | undefined;
}

/** Whether the log has the batch with this index and digest. `unknown` if it no longer has that index. */
export async function compareWithLog(
  logs: ClusterLogs,
  stream: LocalStream,
  { index, digest }: { readonly index: number; readonly digest: string },
): Promise<"same" | "other" | "unknown"> {
  try {
    const found = await logs.digestAt(stream, index);
    return found !== undefined && hex(found) === digest ? "same" : "other";
  } catch (error) {
    if (error instanceof TailraceError && error.reason === "below_log_start") return "unknown";
    throw error;
  }
}
