/**
 * Listeners for changes of a stream. The stream subscribes to its log only while it has listeners.
 * Meanwhile it keeps small new batches until they are committed, so that waiting readers needn't read them back.
 * @module
 */

import { Listeners } from "../base/listeners.ts";
import { type BatchHeader, batchHeaderBytes, type StoredBatch } from "../model/batch.ts";
import type { Replica } from "../replica/replica.ts";
import type { Watcher } from "./types.ts";

/** A larger batch is not worth the copy. */
const keptBatchMaxBytes = 8 << 10;
/** Limit on the uncommitted batches that one stream keeps. */
const keptMaxBytes = 32 << 10;

const noHeader = new Uint8Array(0);

export class Watchers {
  #replica: Replica | undefined;
  #listeners: Listeners | undefined;
  #count = 0;
  /** For the listeners, during `wake`. */
  #committed: readonly StoredBatch[] | undefined;
  #kept: StoredBatch[] | undefined;
  #keptBytes = 0;
  #stopListening: (() => void) | undefined;

  get isEmpty(): boolean {
    return this.#count === 0;
  }

  /** Attaches the local replica, so that its commits wake the listeners. */
  attach(replica: Replica): void {
    this.#replica = replica;
    if (this.#count > 0) this.#listen();
  }

  detach(): void {
    this.#unlisten();
    this.#replica = undefined;
  }

  /** Calls `listener` at each change, until the returned function is called. */
  add(listener: Watcher): () => void {
    this.#listeners ??= new Listeners();
    const remove = this.#listeners.add(() => listener(this.#committed));
    this.#count++;
    this.#listen();
    let isRemoved = false;
    return () => {
      if (isRemoved) return;
      isRemoved = true;
      remove();
      if (--this.#count === 0) this.#unlisten();
    };
  }

  wake(committed?: readonly StoredBatch[]): void {
    this.#committed = committed;
    this.#listeners?.call();
    this.#committed = undefined;
  }

  /** Called when a batch gets its position in the log. */
  appended(batch: BatchHeader, payload: Uint8Array): void {
    if (this.#stopListening === undefined || batch.recordCount === 0 || !this.#replica?.isLoaded) return;
    if (payload.length > keptBatchMaxBytes || this.#keptBytes >= keptMaxBytes) return;
    this.#keptBytes += batchHeaderBytes + payload.length;
    this.#kept ??= [];
    this.#kept.push(copyOf(batch, payload));
  }

  /** Must be called when uncommitted batches are rolled back: others will take their positions. */
  forgetBatches(): void {
    this.#kept = undefined;
    this.#keptBytes = 0;
  }

  #takeCommitted({ isLoaded, commit }: Replica): readonly StoredBatch[] | undefined {
    if (!isLoaded) this.forgetBatches();
    const kept = this.#kept;
    if (kept === undefined) return undefined;
    let count = 0;
    for (const { index, payload } of kept) {
      if (index >= commit.index) break;
      this.#keptBytes -= batchHeaderBytes + payload.length;
      count++;
    }
    this.#kept = count < kept.length ? kept.splice(count) : undefined;
    return kept;
  }

  #listen(): void {
    const replica = this.#replica;
    if (replica === undefined || this.#stopListening !== undefined) return;
    const stopCommits = replica.onCommit(() => {
      this.wake(this.#takeCommitted(replica));
      // A checkpoint has replaced the log. It may close the stream without adding records. Reads report any error.
      if (!replica.isLoaded) void Promise.allSettled([replica.ready()]).then(() => this.wake());
    });
    // No commit will follow, so the readers must continue at another node's copy.
    const stopStalls = replica.onLeadership(() => {
      if (replica.status.isStuck) this.wake();
    });
    this.#stopListening = () => {
      stopCommits();
      stopStalls();
    };
  }

  #unlisten(): void {
    this.#stopListening?.();
    this.#stopListening = undefined;
    this.forgetBatches();
  }
}

/** The log reuses the memory of a batch once it is durable. */
function copyOf(batch: BatchHeader, payload: Uint8Array): StoredBatch {
  return {
    kind: batch.kind,
    codec: batch.codec,
    flags: batch.flags,
    payloadBytes: batch.payloadBytes,
    group: batch.group,
    index: batch.index,
    baseOffset: batch.baseOffset,
    recordCount: batch.recordCount,
    term: batch.term,
    appendTimeMicros: batch.appendTimeMicros,
    digest: new Uint8Array(batch.digest),
    producer: undefined,
    header: noHeader,
    payload: new Uint8Array(payload),
  };
}
