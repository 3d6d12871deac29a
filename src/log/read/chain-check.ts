/**
 * Verifies the digest chain of a log that is in use.
 * @module
 */

import { sameBytes } from "../../base/bytes.ts";
import { BatchKind, type StoredBatch } from "../../model/batch.ts";
import type { TailraceError } from "../../model/errors.ts";
import { type ChainEnd, predecessorOf, whyNotAfter } from "../format/batch-chain.ts";
import { batchBytes } from "../format/batch-reader.ts";
import { positionAfter } from "../format/stored-batch.ts";
import { isCorruption } from "../state/corruption-errors.ts";
import type { LogState } from "../state/log-state.ts";
import type { LogPosition } from "../state/types.ts";
import type { LogReader, ReaderContext } from "./log-reader.ts";

/** Number of bytes to read at a time. Small enough that hashing them doesn't delay requests. */
const pieceBytes = 256 << 10;

interface CheckedLog {
  readonly state: LogState;
  readonly reader: LogReader;
  readonly context: ReaderContext;
}

export interface CorruptBatch {
  readonly index: number;
  /** Why the batch can't be read. Undefined if only the chain shows the corruption. */
  readonly error?: TailraceError | undefined;
}

interface Piece {
  readonly batches: readonly StoredBatch[];
  /** Why there are no batches. */
  readonly error?: TailraceError;
}

/** Reads all bytes of a log from a checkpoint on, and verifies the digest chain up to the last durable batch. */
export async function firstCorruptBatch(log: CheckedLog, checkpointIndex: number): Promise<CorruptBatch | undefined> {
  const check = new ChainCheck(log, checkpointIndex, { isOneSegment: false });
  while (!check.isDone) check.verify(await check.read());
  return check.corrupt;
}

/** Verifies a chain piece by piece, from a checkpoint to the batch that was the last durable one at the beginning. */
export class ChainCheck {
  isDone = false;
  /** The first corrupt batch. */
  corrupt: CorruptBatch | undefined;
  readonly #log: CheckedLog;
  readonly #durable: LogPosition;
  readonly #isOneSegment: boolean;
  #end: ChainEnd;

  /** @param options.isOneSegment Stop after the next checkpoint, which confirms the digest of the batch before it. */
  constructor(log: CheckedLog, checkpointIndex: number, options: { isOneSegment: boolean }) {
    this.#log = log;
    this.#durable = log.state.durable;
    this.#isOneSegment = options.isOneSegment;
    this.#end = { index: checkpointIndex, offset: 0, term: 0, appendTimeMicros: 0, digest: undefined };
  }

  /** Reads the next piece. Changes nothing, so it can be repeated if the log has changed meanwhile. */
  async read(): Promise<Piece> {
    const request = { from: { index: this.#end.index }, belowIndex: this.#durable.index, maxBytes: pieceBytes };
    try {
      return { batches: await this.#log.reader.read(request) };
    } catch (error) {
      if (!isCorruption(error)) throw error;
      return { batches: [], error };
    }
  }

  /** Verifies the piece that `read` returned. Returns its size in bytes. */
  verify({ batches, error }: Piece): number {
    if (batches.length === 0) this.#finish({ index: this.#end.index, error });
    for (const batch of batches) if (!this.isDone) this.#verifyBatch(batch);
    return batches.reduce((sum, batch) => sum + batchBytes(batch), 0);
  }

  #verifyBatch(batch: StoredBatch): void {
    const end = this.#end;
    const isFirst = end.digest === undefined;
    // The first batch can be verified only if it is the checkpoint, which contains the previous digest.
    const isAnchored = !isFirst || (batch.index === end.index && predecessorOf(batch) !== undefined);
    this.#end = positionAfter(batch);
    if (!isAnchored || whyNotAfter(end, batch, this.#log.context.hash) !== undefined) {
      this.#finish({ index: end.index });
    } else if (this.#end.index === this.#durable.index) {
      this.#finish(sameBytes(batch.digest, this.#durable.digest) ? undefined : { index: batch.index });
    } else if (this.#isOneSegment && !isFirst && batch.kind === BatchKind.checkpoint) {
      this.#finish(undefined);
    }
  }

  #finish(corrupt: CorruptBatch | undefined): void {
    this.isDone = true;
    this.corrupt = corrupt;
  }
}
