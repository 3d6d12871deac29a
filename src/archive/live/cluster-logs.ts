/**
 * The questions that a survey of the archive asks about the cluster's logs.
 * @module
 */
import { present } from "../../base/assert.ts";
import { hex } from "../../base/units.ts";
import { decodeMetaChange } from "../../catalogue/change.ts";
import { predecessorOf } from "../../log/format/batch-chain.ts";
import type { ArchiveList } from "../../model/archive-list.ts";
import { BatchKind } from "../../model/batch.ts";
import { TailraceError } from "../../model/errors.ts";
import type { LocalStream } from "../../stream/local-stream.ts";
import type { LocalStreams } from "../../stream/local-streams.ts";
import { metaName } from "../../stream/meta-log.ts";
import type { ArchivedPart } from "../../stream/types.ts";
import { checkpointPrefixBytes, decodeCheckpoint } from "../../wire/checkpoint.ts";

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

/**
 * Returns a function that tells whether a stream that the catalogue lacks was lost, rather than deleted. A stream's id
 * is the index of its creation in the catalogue's log, and a rebuilt log begins with the streams that survived.
 */
export function lostStreams(streams: LocalStreams): (id: number) => Promise<boolean> {
  const meta = streams.get(metaName);
  const baseIndex = present(meta.log.replica, "every node has the catalogue").base.index;
  const batchAt = async (index: number) =>
    (await meta.readLog({ startIndex: index, endIndex: index + 1, maxBytes: 1 }))[0];
  const readSurvivors = async () => {
    const base = present(await batchAt(baseIndex), "the catalogue begins with a checkpoint");
    const isRebuilt = predecessorOf(base)?.digest.every((byte) => byte === 0);
    if (!isRebuilt) return undefined;
    const { catalogue } = decodeCheckpoint(base.payload.subarray(checkpointPrefixBytes));
    return new Set(catalogue?.streams.map(({ id }) => id));
  };
  let survivors: ReturnType<typeof readSurvivors> | undefined;
  return async (id) => {
    if (id < baseIndex) {
      survivors ??= readSurvivors();
      return (await survivors)?.has(id) === false;
    }
    if (!streams.isDeleted(id)) return true;
    const batch = await batchAt(id);
    return batch?.kind !== BatchKind.records || decodeMetaChange(batch.payload)?.kind !== "created";
  };
}
