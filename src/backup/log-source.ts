/**
 * Reads the logs of a running cluster with ReadLog, and verifies them.
 * @module
 */

import { Code } from "@connectrpc/connect";
import { verifiedPage } from "../archive/objects.ts";
import { type Verified, verified } from "../archive/pieces.ts";
import { backoffMs, pause } from "../base/backoff.ts";
import { joinBytes } from "../base/bytes.ts";
import { formatCount, hex } from "../base/units.ts";
import { defaultTriesMax, whenAdmitted, whenAnswered } from "../client/common/retry.ts";
import { type NodeClient, toRequestError } from "../client/index.ts";
import { systemHash } from "../host/hash.ts";
import { readBatch } from "../log/format/batch-reader.ts";
import { positionAfter } from "../log/format/stored-batch.ts";
import type { LogPosition } from "../log/state/types.ts";
import { type ArchiveList, type ArchiveObject, endOf, type Gap } from "../model/archive-list.ts";
import { consumersName, metaName } from "../model/stream-name.ts";
import { decodeList } from "../wire/archive-list.ts";
import type { IdleLog } from "../wire/gen/tailrace/v1/stream_pb.ts";
import { fromPosition, optionalPosition, toPosition } from "../wire/position.ts";
import { BackupError } from "./backup-error.ts";
import type { SegmentedRange } from "./copy-plan.ts";

/** The range of a log's committed batches at one moment. */
export interface LogRange extends SegmentedRange {
  readonly id: number;
  readonly name: string;
  /** The checkpoint at which the copy begins: the end of `archived`, or the first batch on the disk. */
  readonly startIndex: number;
  /** Hexadecimal. */
  readonly digest: string;
  /** Undefined if the node is of an earlier version. */
  readonly nextOffset: number | undefined;
  /** Approximate. Infinite if the node is of an earlier version. */
  readonly bytes: number;
  /** Undefined if the archive has none of the stream's records. */
  readonly archived: ArchiveList | undefined;
  /** Records that the cluster can't read, so the backup lacks them. */
  readonly gap?: Gap;
}

type Request = Parameters<NodeClient["streams"]["readLog"]>[0] & { readonly name: string };

const answerMaxMs = 60_000;
/** Timeout of a request that is not retried. */
const probeMaxMs = 5_000;
/** Maximum number of streams that an error names. */
const namesShownMax = 100;
/** The limit of ListIdleLogs. */
export const idleLogsMax = 1_000;
const firstSegmentOnly = [0];

/** No leader of a stream has answered. */
export class NoLeaderError extends BackupError {
  constructor(names: readonly string[]) {
    const isCluster = names.includes(metaName) || names.includes(consumersName);
    const what = isCluster ? "the cluster" : `${names.length === 1 ? "stream" : "streams"} ${quoted(names)}`;
    const hint =
      'Run "tailrace cluster status" to see which nodes are down or not ready. Then run the backup again: it resumes where it stopped';
    const message = `Cannot back up ${what}: no leader has answered for about a minute. ${hint}.`;
    super(names.includes(metaName) ? message : `${message} ${excludeHint(names)}.`, "unreachable");
  }
}

export class LogSource {
  readonly #client: NodeClient;
  readonly #notify: (message: string) => void;
  /** The running requests that wait for the archive or a leader. They share one notice. */
  readonly #delayed = new Set<Request>();

  constructor(client: NodeClient, notify: (message: string) => void) {
    this.#client = client;
    this.#notify = notify;
  }

  /**
   * Fetches a log's range, which includes all appends that were acknowledged before the call. Undefined if the stream
   * doesn't exist.
   * @param options.isPatient If false, it doesn't wait for a leader.
   * @param options.idle The stream's entry in `idleLogs`. The range may then be as old as that call.
   * @throws {NoLeaderError}
   */
  async rangeOf(
    name: string,
    id?: number,
    { isPatient = true, idle }: RangeOptions = {},
  ): Promise<LogRange | undefined> {
    if (idle?.onlySegmentBytes) return rangeOfOneSegment(name, idle);
    const request = {
      name,
      ...(id === undefined ? {} : { streamId: fromPosition(id) }),
      ...(idle && { idleDigest: idle.digest }),
    };
    const response = await this.#readLog(request, { isPatient }).catch(unlessDeleted);
    if (response === undefined) return undefined;
    const archived = response.archiveList.length === 0 ? undefined : decodeList(response.archiveList);
    const startOffset = toPosition(response.gapStartOffset, "gap_start_offset");
    const endOffset = toPosition(response.gapEndOffset, "gap_end_offset");
    return {
      id: toPosition(response.streamId, "stream_id"),
      name,
      startIndex: Math.max(toPosition(response.baseIndex, "base_index"), archived ? endOf(archived).index : 0),
      endIndex: toPosition(response.endIndex, "end_index"),
      digest: hex(response.digest),
      nextOffset: optionalPosition(response.nextOffset, "next_offset"),
      bytes: Number(response.storedBytes ?? Number.POSITIVE_INFINITY),
      segmentIndexes: response.segmentIndexes.map((index) => toPosition(index, "segment_indexes")),
      lastSegmentBytes: Number(response.lastSegmentBytes),
      archived,
      ...(startOffset < endOffset && { gap: { startOffset, endOffset } }),
    };
  }

  /** The ends of the streams that need no leader, by id. They include all appends that were acknowledged before the call. */
  async idleLogs(ids: readonly number[]): Promise<ReadonlyMap<number, IdleLog>> {
    const call = () =>
      this.#client.streams.listIdleLogs({ streamIds: ids.map(fromPosition) }, { timeoutMs: answerMaxMs });
    // The node may be of an earlier version. ReadLog does without this call, and reports any lasting failure.
    const { logs } = await whenAdmitted(call).catch(() => ({ logs: [] }));
    return new Map(logs.map((log) => [toPosition(log.streamId, "stream_id"), log]));
  }

  /** The position before the batch at `index`. Undefined if the response is invalid. */
  async positionAt(range: LogRange, index: number): Promise<LogPosition | undefined> {
    const batch = readBatch((await this.#read(range, index - 1, index)).batches, range.id, systemHash);
    return batch && positionAfter(batch);
  }

  /**
   * Reads and verifies the first batches between two indexes, as many as fit into one response.
   * @param after The position at `startIndex`. May be undefined if a checkpoint is there.
   */
  async batches(range: LogRange, { startIndex, endIndex }: Indexes, after: LogPosition | undefined): Promise<Verified> {
    for (let failedTries = 0; ; failedTries++) {
      const run = verified((await this.#read(range, startIndex, endIndex)).batches, range.id, after);
      if (typeof run !== "string") return run;
      // The replica that answered may be corrupt, and about to be repaired.
      if (failedTries + 1 >= defaultTriesMax) throw changed(range, run);
      await pause(backoffMs(failedTries));
    }
  }

  /** Like `batches`, but reads all of them. */
  async piece(range: LogRange, indexes: Indexes, after: LogPosition | undefined): Promise<Omit<Verified, "batches">> {
    const { endIndex } = indexes;
    let last = await this.batches(range, indexes, after);
    const [{ start }, parts] = [last, [last.bytes]];
    while (last.end.index < endIndex) {
      last = await this.batches(range, { startIndex: last.end.index, endIndex }, last.end);
      parts.push(last.bytes);
    }
    return { bytes: joinBytes(parts), start, end: last.end };
  }

  /** Reads and verifies a page of `range.archived`. */
  async page(range: LogRange, object: ArchiveObject): Promise<Uint8Array> {
    const { page } = await this.#read(range, object.start.index, object.end.index, object.level);
    const result = verifiedPage(object, page);
    if (typeof result === "string") throw changed(range, `a page of its archive is invalid: ${result}`);
    return page;
  }

  #read({ name, id, archived }: LogRange, startIndex: number, endIndex: number, pageLevel = 0) {
    const indexes = { startIndex: fromPosition(startIndex), endIndex: fromPosition(endIndex) };
    const isArchived = archived !== undefined && startIndex < endOf(archived).index;
    return this.#readLog({ name, streamId: fromPosition(id), pageLevel, ...indexes }, { isPatient: true, isArchived });
  }

  async #readLog(request: Request, { isPatient, isArchived }: { isPatient: boolean; isArchived?: boolean }) {
    const call = () => this.#call(request, isPatient);
    for (let failedTries = 0; ; failedTries++) {
      try {
        return await (isPatient ? whenAnswered(call) : whenAdmitted(call));
      } catch (error) {
        const { reason, code, message, detail } = toRequestError(error);
        if (detail?.needsArchive || (isArchived && (reason === "NOT_READY" || reason === "DAMAGED")))
          throw notArchived(request.name, message);
        // Replace the node's error, which describes only the last of many attempts.
        if (reason === "NOT_READY" || (!isPatient && code === Code.DeadlineExceeded))
          throw new NoLeaderError([request.name]);
        if (code === Code.Unimplemented) throw tooOld(message);
        if (reason !== "DAMAGED") throw error;
        // Nodes of earlier versions report corruption even while they repair it from another replica.
        if (failedTries + 1 >= defaultTriesMax) throw corrupt(request.name, message);
      } finally {
        this.#delayed.delete(request);
      }
      await pause(backoffMs(failedTries));
    }
  }

  async #call(request: Request, isPatient: boolean) {
    try {
      return await this.#client.streams.readLog(request, { timeoutMs: isPatient ? answerMaxMs : probeMaxMs });
    } catch (error) {
      const { isPassing, reason, detail, message } = toRequestError(error);
      if (isPassing && (detail?.needsArchive || (isPatient && reason === "NOT_READY"))) {
        const what = detail?.needsArchive ? "the cluster's archive" : `a leader of "${request.name}"`;
        if (this.#delayed.size === 0) this.#notify(`Waiting for ${what}, for about a minute: ${message}.`);
        this.#delayed.add(request);
      }
      throw error;
    }
  }
}

interface Indexes {
  readonly startIndex: number;
  readonly endIndex: number;
}

interface RangeOptions {
  readonly isPatient?: boolean;
  readonly idle?: IdleLog | undefined;
}

/** Only sealed segments are archived, so such a log has no archived part and no gap. */
function rangeOfOneSegment(name: string, log: IdleLog): LogRange {
  const bytes = toPosition(log.onlySegmentBytes, "only_segment_bytes");
  return {
    id: toPosition(log.streamId, "stream_id"),
    name,
    startIndex: 0,
    endIndex: toPosition(log.endIndex, "end_index"),
    digest: hex(log.digest),
    nextOffset: toPosition(log.nextOffset, "next_offset"),
    bytes,
    segmentIndexes: firstSegmentOnly,
    lastSegmentBytes: bytes,
    archived: undefined,
  };
}

export function unlessDeleted(error: unknown): undefined {
  const { reason } = toRequestError(error);
  if (reason !== "STREAM_NOT_FOUND" && reason !== "STREAM_REPLACED") throw error;
}

function quoted(names: readonly string[]): string {
  const shown = names.slice(0, namesShownMax).map((name) => `"${name}"`);
  const more = names.length - shown.length;
  return `${shown.join(", ")}${more === 0 ? "" : ` and ${formatCount(more)} more`}`;
}

function excludeHint(names: readonly string[]): string {
  const excluded = names.length > namesShownMax ? "with their prefixes" : names.join();
  return `To back up the rest now, add --exclude ${excluded}`;
}

function tooOld(rejection: string): BackupError {
  const why = `a node runs version 0.1.0, which has no backups, or --server is not the API port of a node (${rejection})`;
  const hint =
    "Upgrade all nodes, then run the backup again. To save the data before that, stop a node and copy its folder";
  return new BackupError(`Cannot back up the cluster: ${why}. ${hint}.`);
}

function corrupt(name: string, rejection: string): BackupError {
  const hint =
    'If the stream has other replicas, wait until "tailrace cluster status" reports no problem, then run the backup again. If it has none, its earlier backups may have the only intact copy: keep them';
  const message = `Cannot back up stream "${name}": it is corrupt, and no replica has repaired it (${rejection}). ${hint}.`;
  return new BackupError(name === metaName ? message : `${message} ${excludeHint([name])}.`);
}

function notArchived(name: string, rejection: string): BackupError {
  const message = `Cannot back up the archived records of stream "${name}": the cluster can't read them (${rejection}).`;
  const hint =
    '"tailrace archive check" lists missing and corrupt objects, and "tailrace archive status" shows whether the archive answers';
  return new BackupError(`${message} ${hint}. ${excludeHint([name])}.`);
}

export function changed({ name }: LogRange, why: string): BackupError {
  const hint = 'Check the cluster with "tailrace cluster status", then run the command again';
  return new BackupError(`Cannot back up stream "${name}": its log failed verification: ${why}. ${hint}.`);
}
