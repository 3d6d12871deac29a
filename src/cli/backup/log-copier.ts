/**
 * Copies logs from a cluster to a store, and skips the pieces that the store already has. A stored piece (see
 * `pieces.ts`) is matched to a log by its digests, not by a manifest. So the copier can reuse the pieces of an
 * interrupted backup, and never reuses a piece whose records the cluster has since lost.
 * @module
 */
import { Code } from "@connectrpc/connect";
import { forgetDamage, type Inventory } from "../../archive/inventory.ts";
import type { CopiedLog } from "../../archive/manifest.ts";
import { keyOf, type Piece, pieceBetween, pieceBytes, type Verified, verified } from "../../archive/pieces.ts";
import type { Store } from "../../archive/store.ts";
import { joinBytes, sameBytes } from "../../base/bytes.ts";
import { formatCount, hex } from "../../base/units.ts";
import { type NodeClient, toRequestError } from "../../client/index.ts";
import { backoffMs, defaultTriesMax, pause, whenAdmitted, whenAnswered } from "../../client/retry.ts";
import { systemHash } from "../../host/hash.ts";
import { readBatch } from "../../log/format/batch-reader.ts";
import { positionAfter } from "../../log/format/stored-batch.ts";
import type { LogPosition } from "../../log/state/types.ts";
import { BatchKind } from "../../model/batch.ts";
import { fromPosition, optionalPosition, toPosition } from "../../wire/position.ts";
import { CommandError, exitCodes, isExplained } from "../common/exit.ts";
import { consumersName, metaName } from "./selection.ts";

/** The range of a log's committed batches at one moment. */
export interface LogRange {
  readonly id: number;
  readonly name: string;
  readonly baseIndex: number;
  readonly endIndex: number;
  readonly digest: Uint8Array;
  /** Undefined if the node is of an earlier version. */
  readonly nextOffset: number | undefined;
  /** Approximate. Infinite if the node is of an earlier version. */
  readonly bytes: number;
}

/** Maximum number of times that a copy restarts because the oldest segments were trimmed before they were copied. */
const overtakenMax = 10;
const answerMaxMs = 60_000;
/** Timeout of a request that is not retried. */
const probeMaxMs = 5_000;
/** Maximum number of streams that an error names. */
const namesShownMax = 100;

/** No leader of a stream has answered. */
export class NoLeaderError extends CommandError {
  constructor(names: readonly string[]) {
    const isCluster = names.includes(metaName) || names.includes(consumersName);
    const what = isCluster ? "the cluster" : `${names.length === 1 ? "stream" : "streams"} ${quoted(names)}`;
    const hint =
      'Run "tailrace cluster status" to see which nodes are down or not ready. Then run the backup again: it resumes where it stopped';
    const message = `Cannot back up ${what}: no leader has answered for about a minute. ${hint}.`;
    super(names.includes(metaName) ? message : `${message} ${excludeHint(names)}.`, exitCodes.unreachable);
  }
}

export class LogCopier {
  /** Total size of the pieces that this copier has written to the store. */
  copiedBytes = 0;
  /** Number of records in the pieces that this copier has written. */
  copiedRecords = 0;
  /** Keys of the damaged pieces that this copier has written again. */
  readonly replaced = new Set<string>();
  readonly #client: NodeClient;
  readonly #store: Store;
  #stored = new PiecesByStart([]);
  #damaged = new PiecesByStart([]);
  #removing: ReadonlySet<string> = new Set();
  readonly #onCopied: () => void;

  constructor(client: NodeClient, store: Store, onCopied: () => void) {
    this.#client = client;
    this.#store = store;
    this.#onCopied = onCopied;
  }

  /** Sets what the store has. */
  use({ usable, damaged, removing }: Inventory): void {
    this.#stored = new PiecesByStart(usable.values());
    this.#damaged = new PiecesByStart(damaged.values());
    this.#removing = removing;
  }

  /**
   * Fetches a log's range, which includes all appends that were acknowledged before the call. Undefined if the stream
   * doesn't exist.
   * @param isPatient If false, it doesn't wait for a leader.
   * @throws {NoLeaderError}
   */
  async rangeOf(name: string, id?: number, isPatient = true): Promise<LogRange | undefined> {
    const request = { name, ...(id === undefined ? {} : { streamId: fromPosition(id) }) };
    const response = await this.#readLog(request, isPatient).catch(unlessDeleted);
    if (response === undefined) return undefined;
    const [baseIndex, endIndex] = [
      toPosition(response.baseIndex, "base_index"),
      toPosition(response.endIndex, "end_index"),
    ];
    return {
      id: toPosition(response.streamId, "stream_id"),
      name,
      baseIndex,
      endIndex,
      // A copy, or each range would keep the buffer of its response.
      digest: Uint8Array.from(response.digest),
      nextOffset: optionalPosition(response.nextOffset, "next_offset"),
      bytes: Number(response.storedBytes ?? Number.POSITIVE_INFINITY),
    };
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
        if (isExplained(error)) throw error;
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
    const { id, name, nextOffset } = range;
    const stored = this.#chain(range, undefined);
    // Most logs haven't changed since the last backup, and need no further request.
    if (nextOffset !== undefined && stored.at(-1)?.endDigest === hex(range.digest))
      return { id, name, nextOffset, pieces: stored };
    const pieces: Piece[] = [];
    let position: LogPosition | undefined;
    while ((position?.index ?? range.baseIndex) < range.endIndex) {
      const next = (await this.#reuse(range, position)) ?? (await this.#copyPiece(range, position));
      pieces.push(...next.pieces);
      position = next.end;
    }
    if (position !== undefined && !sameBytes(position.digest, range.digest))
      throw changed(range, "its last digest has changed");
    return { id, name, nextOffset: position?.offset ?? 0, pieces };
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
      const others = this.#stored.at(range.id, last.startIndex);
      others.splice(others.indexOf(last), 1);
    }
  }

  #chain({ id, baseIndex, endIndex }: LogRange, after: LogPosition | undefined): Piece[] {
    const pieces: Piece[] = [];
    let [index, digest] = [after?.index ?? baseIndex, after && hex(after.digest)];
    for (;;) {
      const fits = (piece: Piece) =>
        piece.endIndex > index && piece.endIndex <= endIndex && (digest?.startsWith(piece.startDigest) ?? true);
      const next = this.#stored.at(id, index).find(fits);
      if (next === undefined) return pieces;
      pieces.push(next);
      [index, digest] = [next.endIndex, next.endDigest];
    }
  }

  async #copyPiece(range: LogRange, after: LogPosition | undefined): Promise<Run> {
    const parts: Uint8Array[] = [];
    let [start, end, bytes] = [after, after, 0];
    for (let isOver = false; !isOver || start === undefined || end === undefined; ) {
      const run = await this.#readAfter(range, end);
      start ??= run.start;
      for (const batch of run.batches) {
        const endsHere = bytes > 0 && end !== undefined && this.#isEndOfPiece(range.id, start, end);
        isOver = bytes >= pieceBytes || (bytes > 0 && batch.kind === BatchKind.checkpoint) || endsHere;
        if (isOver) break;
        parts.push(batch.header, batch.payload);
        bytes += batch.header.length + batch.payload.length;
        end = positionAfter(batch);
      }
      isOver ||= end?.index === range.endIndex;
    }
    const piece = await this.#write(pieceBetween(range.id, start, end, bytes), joinBytes(parts));
    this.copiedBytes += bytes;
    this.copiedRecords += end.offset - start.offset;
    this.#onCopied();
    return { pieces: [piece], end };
  }

  /**
   * Whether the piece that began at `start` should end at `end`. A piece that replaces a damaged or missing one must
   * end where that one did. Then it gets the same name, which repairs the earlier backups too.
   */
  #isEndOfPiece(streamId: number, start: LogPosition, end: LogPosition): boolean {
    const damaged = this.#damaged.at(streamId, start.index);
    if (damaged.length > 0) return damaged.some(({ endIndex }) => endIndex === end.index);
    const following = [...this.#stored.at(streamId, end.index), ...this.#damaged.at(streamId, end.index)];
    return following.some(({ startDigest }) => hex(end.digest).startsWith(startDigest));
  }

  async #write(plain: Piece, bytes: Uint8Array): Promise<Piece> {
    const damaged = this.#damaged.at(plain.streamId, plain.startIndex);
    const replaced = damaged.find(({ copy, ...same }) => keyOf(same) === keyOf(plain));
    let piece = replaced ?? plain;
    while (this.#removing.has(keyOf(piece))) piece = { ...plain, copy: (piece.copy ?? 0) + 1 };
    await this.#store.put(keyOf(piece), bytes);
    this.#stored.add(piece);
    if (piece === replaced) {
      this.replaced.add(keyOf(piece));
      await forgetDamage(this.#store, piece);
    }
    return piece;
  }

  /** Reads and verifies the next batches of a range. */
  async #readAfter(range: LogRange, after: LogPosition | undefined): Promise<Verified> {
    for (let failedTries = 0; ; failedTries++) {
      const run = verified(await this.#read(range, after?.index ?? range.baseIndex, range.endIndex), range.id, after);
      if (typeof run !== "string") return run;
      // The replica that answered may be corrupt, and about to be repaired.
      if (failedTries + 1 >= defaultTriesMax) throw changed(range, run);
      await pause(backoffMs(failedTries));
    }
  }

  /** Reads the first batches of a range, as many as fit into one response. */
  async #read({ name, id }: LogRange, startIndex: number, endIndex: number): Promise<Uint8Array> {
    const indexes = { startIndex: fromPosition(startIndex), endIndex: fromPosition(endIndex) };
    return (await this.#readLog({ name, streamId: fromPosition(id), ...indexes }, true)).batches;
  }

  async #readLog(request: Parameters<NodeClient["streams"]["readLog"]>[0] & { name: string }, isPatient: boolean) {
    const call = () => this.#client.streams.readLog(request, { timeoutMs: isPatient ? answerMaxMs : probeMaxMs });
    for (let failedTries = 0; ; failedTries++) {
      try {
        return await (isPatient ? whenAnswered(call) : whenAdmitted(call));
      } catch (error) {
        const { reason, code, message } = toRequestError(error);
        // Replace the node's error, which describes only the last of many attempts.
        if (reason === "NOT_READY" || (!isPatient && code === Code.DeadlineExceeded))
          throw new NoLeaderError([request.name]);
        if (code === Code.Unimplemented) throw tooOld(message);
        if (reason !== "DAMAGED") throw error;
        // Nodes of earlier versions report corruption even while they repair it from another replica.
        if (failedTries + 1 >= defaultTriesMax) throw corrupt(request.name, message);
      }
      await pause(backoffMs(failedTries));
    }
  }
}

/** Pieces by their stream and their first index. */
class PiecesByStart {
  readonly #pieces = new Map<string, Piece[]>();

  constructor(pieces: Iterable<Piece>) {
    for (const piece of pieces) this.add(piece);
  }

  add(piece: Piece): void {
    this.#pieces.set(`${piece.streamId}/${piece.startIndex}`, [...this.at(piece.streamId, piece.startIndex), piece]);
  }

  at(streamId: number, index: number): Piece[] {
    return this.#pieces.get(`${streamId}/${index}`) ?? [];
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

function quoted(names: readonly string[]): string {
  const shown = names.slice(0, namesShownMax).map((name) => `"${name}"`);
  const more = names.length - shown.length;
  return `${shown.join(", ")}${more === 0 ? "" : ` and ${formatCount(more)} more`}`;
}

function excludeHint(names: readonly string[]): string {
  const excluded = names.length > namesShownMax ? "with their prefixes" : names.join();
  return `To back up the rest now, add --exclude ${excluded}`;
}

function tooOld(rejection: string): CommandError {
  const why = `a node runs version 0.1.0, which has no backups, or --server is not the API port of a node (${rejection})`;
  const hint =
    "Upgrade all nodes, then run the backup again. To save the data before that, stop a node and copy its folder";
  return new CommandError(`Cannot back up the cluster: ${why}. ${hint}.`);
}

function corrupt(name: string, rejection: string): CommandError {
  const hint =
    'If the stream has other replicas, wait until "tailrace cluster status" reports no problem, then run the backup again. If it has none, its earlier backups may have the only intact copy: keep them';
  const message = `Cannot back up stream "${name}": it is corrupt, and no replica has repaired it (${rejection}). ${hint}.`;
  return new CommandError(name === metaName ? message : `${message} ${excludeHint([name])}.`);
}

function changed({ name }: LogRange, why: string): CommandError {
  const hint = 'Check the cluster with "tailrace cluster status", then run the command again';
  return new CommandError(`Cannot back up stream "${name}": its log failed verification: ${why}. ${hint}.`);
}
