/**
 * Keeps a state together with its position, also if `apply` changes the state in place.
 * @module
 */
import type { GetSnapshotResponse } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { noDigest, type ReadPart } from "../read/reader.ts";
import { historyOf, type ReadRecord, type RecordReader } from "../read/stored-record.ts";

/** The state of all records below `nextOffset`. */
export interface Folded<State> {
  readonly state: State;
  /** The position of the last of these records, for `saveSnapshot` or `read`. Undefined if the stream is empty. */
  readonly position: string | undefined;
  readonly nextOffset: number;
  /** The offset of the snapshot that was loaded, or 0. */
  readonly snapshotOffset: number;
}

const yielded = new WeakMap<object, Progress<unknown>>();

export class Progress<State> {
  #state: State;
  readonly #snapshotOffset: number;
  streamId: bigint;
  nextOffset: number;
  digest: Uint8Array;
  /** The state may be ahead of `nextOffset`. Stays true after a failure or an abort. */
  isApplying = false;

  constructor(state: State, loaded?: GetSnapshotResponse) {
    this.#state = state;
    this.streamId = loaded?.streamId ?? 0n;
    this.nextOffset = this.#snapshotOffset = Number(loaded?.snapshot?.offset ?? 0);
    this.digest = new Uint8Array(loaded?.digest ?? noDigest);
  }

  /** The progress of the fold that has yielded this object, unless `apply` has replaced the object since. */
  static of(state: unknown): Progress<unknown> | undefined {
    const progress = yielded.get(Object(state));
    return progress && progress.#state === state ? progress : undefined;
  }

  /** Applies a part. No other code runs in between, unless the codec or `apply` returns a promise. */
  async advance<Value>(
    part: ReadPart,
    records: RecordReader<Value>,
    apply: (state: State, record: ReadRecord<Value>) => unknown,
    signal: AbortSignal,
  ): Promise<void> {
    this.isApplying = true;
    for (const decoding of records.recordsOf(part, signal)) {
      const record = decoding instanceof Promise ? await decoding : decoding;
      if (record === undefined) continue;
      try {
        let next = apply(this.#state, record);
        if (next instanceof Promise) next = await next;
        // Such as the result of `list.push()` or `map.delete()`. Saving it with `trim` would lose the state for good.
        if ((typeof next === "number" || typeof next === "boolean") && this.#state && typeof this.#state === "object") {
          throw new TypeError(`apply has returned ${next} for an object. Return the next state, or nothing`);
        }
        if (next !== undefined) this.#state = next as State;
      } catch (cause) {
        const why = cause instanceof Error ? cause.message : String(cause);
        throw new Error(`Cannot apply record ${record.offset} of stream "${records.stream}": ${why}`, { cause });
      }
    }
    signal.throwIfAborted();
    this.streamId = part.streamId;
    this.nextOffset = part.nextOffset;
    // A node has no digest for a position whose record is trimmed.
    if (part.digest?.length) this.digest = part.digest;
    this.isApplying = false;
  }

  folded(): Folded<State> {
    const { nextOffset } = this;
    yielded.set(Object(this.#state), this);
    const position = nextOffset > 0 ? `${nextOffset - 1}${historyOf(this.streamId, this.digest)}` : undefined;
    return { state: this.#state, position, nextOffset, snapshotOffset: this.#snapshotOffset };
  }
}
