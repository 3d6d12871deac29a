/**
 * Copies logs from a cluster to a store, and skips the pieces that the store already has. A stored piece (see
 * `pieces.ts`) is matched to a log by its digests, not by a manifest. So the copier can reuse the pieces of an
 * interrupted backup, and never reuses a piece whose records the cluster has since lost.
 * @module
 */
import { BatchKind } from "../../base/batch.ts";
import { joinBytes, sameBytes } from "../../base/bytes.ts";
import { isSystemName } from "../../base/stream-name.ts";
import { type NodeClient, toRequestError } from "../../client/index.ts";
import { whenAnswered } from "../../client/retry.ts";
import { systemHash } from "../../host/hash.ts";
import { readBatch } from "../../log/batch-reader.ts";
import { positionAfter } from "../../log/stored-batch.ts";
import type { LogPosition } from "../../log/types.ts";
import { fromPosition, toPosition } from "../../wire/position.ts";
import { CommandError, exitCodes } from "../exit.ts";
import { hex } from "../units.ts";
import type { CopiedLog } from "./manifest.ts";
import { keyOf, type Piece, pieceBetween, pieceBytes, verified } from "./pieces.ts";
import type { Store } from "./store.ts";

/** The range of a log's committed batches at one moment. */
export interface LogRange {
  readonly id: number;
  readonly name: string;
  readonly baseIndex: number;
  readonly endIndex: number;
  readonly digest: Uint8Array;
}

/** Maximum number of times that a copy restarts because the oldest segments were trimmed before they were copied. */
const overtakenMax = 10;
const answerMaxMs = 60_000;

export class LogCopier {
  /** Total size of the pieces that this copier has written to the store. */
  copiedBytes = 0;
  /** Number of records in the pieces that this copier has written. */
  copiedRecords = 0;
  readonly #client: NodeClient;
  readonly #store: Store;
  /** The pieces in the store, by their stream and their first index. */
  readonly #stored = new Map<string, Piece[]>();
  readonly #onCopied: () => void;

  constructor(client: NodeClient, store: Store, stored: readonly Piece[], onCopied: () => void) {
    this.#client = client;
    this.#store = store;
    this.#onCopied = onCopied;
    for (const piece of stored) this.#at(piece.streamId, piece.startIndex).push(piece);
  }

  /**
   * Fetches a log's range, which includes all appends that were acknowledged before the call. Undefined if the stream
   * doesn't exist.
   */
  async rangeOf(name: string, id?: number): Promise<LogRange | undefined> {
    const request = { name, ...(id === undefined ? {} : { streamId: fromPosition(id) }) };
    const answer = await this.#readLog(request).catch(unlessDeleted);
    if (answer === undefined) return undefined;
    const [baseIndex, endIndex] = [
      toPosition(answer.baseIndex, "base_index"),
      toPosition(answer.endIndex, "end_index"),
    ];
    return { id: toPosition(answer.streamId, "stream_id"), name, baseIndex, endIndex, digest: answer.digest };
  }

  /**
   * Copies a log. Returns `undefined` if the stream is deleted meanwhile. If a trim removes batches that are not copied
   * yet, the copy restarts with a new range.
   */
  async copy(first: LogRange | undefined): Promise<CopiedLog | undefined> {
    let range = first;
    for (let overtaken = 0; range !== undefined; overtaken++) {
      try {
        return await this.#copy(range);
      } catch (error) {
        if (error instanceof CommandError) throw error;
        if (toRequestError(error).reason !== "BELOW_LOG_START") return unlessDeleted(error);
        if (overtaken === overtakenMax) {
          const why = "its records are deleted faster than they are copied";
          throw new CommandError(
            `Cannot back up stream "${range.name}": ${why}. Raise its retention, or back up to a faster destination.`,
          );
        }
        range = await this.rangeOf(range.name, range.id);
      }
    }
    return undefined;
  }

  async #copy(range: LogRange): Promise<CopiedLog> {
    const pieces: Piece[] = [];
    let position: LogPosition | undefined;
    while ((position?.index ?? range.baseIndex) < range.endIndex) {
      const next = (await this.#reuse(range, position)) ?? (await this.#copyPiece(range, position));
      pieces.push(...next.pieces);
      position = next.end;
    }
    if (position !== undefined && !sameBytes(position.digest, range.digest))
      throw changed(range, "its last digest has changed");
    return { id: range.id, name: range.name, nextOffset: position?.offset ?? 0, pieces };
  }

  /**
   * Finds pieces in the store that continue the log from `after`. The last piece's end digest covers all of them, so
   * only that digest is compared with the cluster's log.
   */
  async #reuse(range: LogRange, after: LogPosition | undefined): Promise<Run | undefined> {
    for (;;) {
      const pieces = this.#chain(range, after);
      const last = pieces.at(-1);
      if (last === undefined) return undefined;
      const batch = readBatch(await this.#read(range, last.endIndex - 1, last.endIndex), range.id, systemHash);
      if (batch !== undefined && hex(batch.digest) === last.endDigest) return { pieces, end: positionAfter(batch) };
      // The last piece is from another cluster, or has batches that this cluster has lost. Search again without it.
      const others = this.#at(range.id, last.startIndex);
      others.splice(others.indexOf(last), 1);
    }
  }

  #chain({ id, baseIndex, endIndex }: LogRange, after: LogPosition | undefined): Piece[] {
    const pieces: Piece[] = [];
    let [index, digest] = [after?.index ?? baseIndex, after && hex(after.digest)];
    for (;;) {
      const fits = (piece: Piece) =>
        piece.endIndex > index && piece.endIndex <= endIndex && (digest?.startsWith(piece.startDigest) ?? true);
      const next = this.#at(id, index).find(fits);
      if (next === undefined) return pieces;
      pieces.push(next);
      [index, digest] = [next.endIndex, next.endDigest];
    }
  }

  async #copyPiece(range: LogRange, after: LogPosition | undefined): Promise<Run> {
    const parts: Uint8Array[] = [];
    let [start, end, bytes] = [after, after, 0];
    for (let isOver = false; !isOver || start === undefined || end === undefined; ) {
      const run = verified(await this.#read(range, end?.index ?? range.baseIndex, range.endIndex), range.id, end);
      if (typeof run === "string") throw changed(range, run);
      start ??= run.start;
      for (const batch of run.batches) {
        isOver = bytes >= pieceBytes || (bytes > 0 && batch.kind === BatchKind.checkpoint);
        if (isOver) break;
        parts.push(batch.header, batch.payload);
        bytes += batch.header.length + batch.payload.length;
        end = positionAfter(batch);
      }
      isOver ||= end?.index === range.endIndex;
    }
    const piece = pieceBetween(range.id, start, end, bytes);
    await this.#store.put(keyOf(piece), joinBytes(parts));
    this.#at(range.id, piece.startIndex).push(piece);
    this.copiedBytes += bytes;
    this.copiedRecords += end.offset - start.offset;
    this.#onCopied();
    return { pieces: [piece], end };
  }

  /** Reads the first batches of a range, as many as fit into one response. */
  async #read({ name, id }: LogRange, startIndex: number, endIndex: number): Promise<Uint8Array> {
    const indexes = { startIndex: fromPosition(startIndex), endIndex: fromPosition(endIndex) };
    return (await this.#readLog({ name, streamId: fromPosition(id), ...indexes })).batches;
  }

  async #readLog(request: Parameters<NodeClient["streams"]["readLog"]>[0] & { name: string }) {
    try {
      return await whenAnswered(() => this.#client.streams.readLog(request, { timeoutMs: answerMaxMs }));
    } catch (error) {
      // Replace the node's error, which describes only the last of many attempts.
      throw toRequestError(error).reason === "NOT_READY" ? noLeader(request.name) : error;
    }
  }

  #at(streamId: number, index: number): Piece[] {
    const key = `${streamId}/${index}`;
    const pieces = this.#stored.get(key) ?? [];
    this.#stored.set(key, pieces);
    return pieces;
  }
}

interface Run {
  readonly pieces: readonly Piece[];
  readonly end: LogPosition;
}

function unlessDeleted(error: unknown): undefined {
  const { reason } = toRequestError(error);
  if (reason !== "STREAM_NOT_FOUND" && reason !== "STREAM_REPLACED") throw error;
}

function noLeader(name: string): CommandError {
  const what = isSystemName(name) ? "the cluster" : `stream "${name}"`;
  const hint =
    'Run "tailrace cluster status" to see which nodes are down or not ready. Then run the backup again: it resumes where it stopped';
  return new CommandError(
    `Cannot back up ${what}: no leader has answered for about a minute. ${hint}.`,
    exitCodes.unreachable,
  );
}

function changed({ name }: LogRange, why: string): CommandError {
  const hint = 'Check the cluster with "tailrace cluster status", then run the command again';
  return new CommandError(`Cannot back up stream "${name}": its log failed verification: ${why}. ${hint}.`);
}
