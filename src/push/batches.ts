import type { Selection } from "../consumer/leases.ts";
import type { OpenRecord, StoredConsumerGroup } from "../wire/consumer-group.ts";

/** Limit on the stored bytes of a request's records. A larger record is sent alone. */
const batchMaxBytes = 1 << 20;

export interface BatchRules {
  /** How many requests the lease may fill. */
  readonly requests: number;
  readonly batchMaxRecords: number;
  /** Limit on all requests together. A larger first record is sent alone. */
  readonly maxBytes: number;
  /** Reserves the memory for a lease of this size. Returns false if there is none. */
  readonly reserve: (bytes: number, requests: number, isFirst: boolean) => boolean;
  /** If true, the lease is one run of consecutive records, and waits for all earlier leases and delays. */
  readonly isInOrder: boolean;
  readonly isPassedOver: (offset: number) => boolean;
  /** Whether a record needs a request of its own. */
  readonly isAlone: (record: OpenRecord) => boolean;
}

/** Selects the records of a lease, and divides them into requests. */
export class Batches implements Selection {
  /** The offsets of each request, in ascending order. */
  readonly offsets: number[][] = [];
  readonly isInOrder: boolean;
  readonly #rules: BatchRules;
  /** The batch that takes further records. */
  #last: { readonly offsets: number[]; bytes: number } | undefined;
  #bytes = 0;
  #isClosed: boolean;

  constructor(rules: BatchRules, group: StoredConsumerGroup) {
    this.#rules = rules;
    this.isInOrder = rules.isInOrder;
    this.#isClosed = rules.isInOrder && busyUntilMs(group) > group.written.ms;
  }

  fits(record: OpenRecord): boolean {
    const { requests, maxBytes, isInOrder, isPassedOver, reserve } = this.#rules;
    if (this.#isClosed || isPassedOver(record.offset)) {
      this.#isClosed = isInOrder;
      return false;
    }
    const isFirst = this.offsets.length === 0;
    const bytes = this.#bytes + record.bytes;
    const batches = this.offsets.length + Number(!this.#joinsLast(record));
    const hasRequest = batches <= (isInOrder ? Math.min(requests, 1) : requests);
    const hasRoom = hasRequest && (isFirst || bytes <= maxBytes) && reserve(bytes, batches, isFirst);
    this.#isClosed = isInOrder && !hasRoom;
    return hasRoom;
  }

  add(record: OpenRecord): void {
    const batch = (this.#joinsLast(record) ? this.#last : undefined) ?? { offsets: [], bytes: 0 };
    if (batch.offsets.length === 0) this.offsets.push(batch.offsets);
    // A due record may be offered after records with higher offsets.
    batch.offsets.splice(batch.offsets.findLastIndex((offset) => offset < record.offset) + 1, 0, record.offset);
    batch.bytes += record.bytes;
    this.#bytes += record.bytes;
    if (!this.#rules.isAlone(record)) this.#last = batch;
  }

  #joinsLast(record: OpenRecord): boolean {
    const last = this.#last;
    if (last === undefined || this.#rules.isAlone(record)) return false;
    return last.offsets.length < this.#rules.batchMaxRecords && last.bytes + record.bytes <= batchMaxBytes;
  }
}

/** When the last lease or delay of the group ends. */
export function busyUntilMs({ open }: StoredConsumerGroup): number {
  // rule ordered-lease-waits
  return open.reduce((latest, { dueMs }) => Math.max(latest, dueMs), Number.NEGATIVE_INFINITY);
}
