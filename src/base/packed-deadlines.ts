/**
 * Deadlines for a million ids, at 16 bytes each. The ids are spread over buckets, and each bucket knows a time before
 * which none of its deadlines is due. Unlike `Deadlines`, this returns the due ids in no particular order.
 * @module
 */
import { IdRows } from "./id-rows.ts";

/** A prime, because ids may come in regular steps. */
const bucketsMax = 4093;
const never = Number.POSITIVE_INFINITY;

export class PackedDeadlines {
  /** No bucket is empty. They are in the order in which they are searched. */
  readonly #buckets = new Map<number, { readonly rows: IdRows<"at">; earliest: number }>();
  #earliest = never;

  get isEmpty(): boolean {
    return this.#buckets.size === 0;
  }

  /** Infinity if the id has no deadline. */
  get(id: number): number {
    const rows = this.#buckets.get(id % bucketsMax)?.rows;
    return rows?.has(id) ? rows.get(id, "at") : never;
  }

  /** Sets or replaces a deadline. Infinity removes it. */
  set(id: number, at: number): void {
    const key = id % bucketsMax;
    const found = this.#buckets.get(key);
    if (at === never) {
      if (found?.rows.delete(id) && found.rows.size === 0) this.#buckets.delete(key);
      return;
    }
    const bucket = found ?? { rows: new IdRows("at"), earliest: at };
    if (found === undefined) this.#buckets.set(key, bucket);
    bucket.rows.set(id, "at", at);
    bucket.earliest = Math.min(bucket.earliest, at);
    this.#earliest = Math.min(this.#earliest, at);
  }

  /** Removes and returns at most `count` ids that are due. If more are due, the buckets take turns. */
  takeDue(now: number, count: number): number[] {
    const due: number[] = [];
    const earliest = this.#earliest;
    if (now < earliest) return due;
    this.#earliest = never;
    for (const [key, bucket] of this.#buckets) {
      if (due.length >= count) {
        this.#earliest = earliest;
        break;
      }
      // A bucket that moves to the end is visited again, and has nothing due by then.
      if (bucket.earliest <= now) {
        const { rows } = bucket;
        bucket.earliest = never;
        for (const id of rows) {
          const at = rows.get(id, "at");
          if (at <= now && due.length < count && rows.delete(id)) due.push(id);
          else bucket.earliest = Math.min(bucket.earliest, at);
        }
        this.#buckets.delete(key);
        if (rows.size > 0) this.#buckets.set(key, bucket);
      }
      this.#earliest = Math.min(this.#earliest, bucket.earliest);
    }
    return due;
  }
}
