/**
 * The leases of a worker: extends them, and acknowledges or releases their records.
 *
 * No timer fires while a handler blocks the event loop, so leases can't be extended then. `Leases` notices such stalls,
 * and lets the worker catch up before it starts the next handler.
 * @module
 */
import type { CallOptions } from "@connectrpc/connect";
import type { ReceiveRecordsResponse } from "../../wire/gen/tailrace/v1/consumer_pb.ts";
import type { NodeClient } from "../common/client.ts";
import { type RequestError, toRequestError } from "../common/errors.ts";
import { changeMaxMs, pause, whenAnswered } from "../common/retry.ts";

/** How often the leases are checked. */
const tickMs = 50;
/** A longer time between two checks is a stall. A younger lease counts as fresh. */
const stallMs = 150;
/** Limit on the pause after a lease couldn't be extended. */
const retryMaxMs = 1_000;
/** The shortest lease that a node grants. */
export const leaseMinMs = 1_000;
/** The shortest timeout for extending a lease. A busy node may need this long. */
const extendMinMs = 1_000;
/**
 * The first timeout of a release, which then doubles. A load balancer may send a try to a frozen node, the transport
 * doesn't copy a release, and the record's stream or key waits for it.
 */
const releaseMinMs = 2_000;
/** A handler gets this many microtasks before the next one starts. A timer would slow quick handlers down. */
export const startMicrotasks = 12;

export interface LeasesContext {
  readonly client: NodeClient;
  /** The name of a stream, or a pattern. */
  readonly stream: string;
  readonly group: string;
  /** Whether a failed acknowledgement also fails the later ones of its lease, so that no record is repeated by itself. */
  readonly isInOrder: boolean;
  /** Ends all requests. */
  readonly signal: AbortSignal;
  /** Called for a record that this worker no longer holds, unless it is being acknowledged or released. */
  readonly onLost: (record: HeldRecord) => void;
  /** Called after a stall that has used up more than a third of a lease. */
  readonly onLongStall: () => void;
}

/** Records that were leased together. */
interface Lease {
  /** The stream of the records. Requests may name a pattern instead. */
  readonly stream: string;
  readonly name: { stream: string; streamId: bigint; group: string; leaseId: bigint };
  readonly leaseMs: number;
  readonly open: Map<bigint, HeldRecord>;
  /** The lease lasts for `leaseMs` from this time. */
  renewedAtMs: number;
  /** When the lease was last found fresh enough for a handler to start. */
  freshAtMs: number;
  /** When to extend the lease next. */
  dueAtMs: number;
  extending?: Promise<void> | undefined;
  /** Offsets for the next acknowledgement, and its lost offsets. */
  next?: { readonly offsets: bigint[]; readonly lost: Promise<bigint[]> } | undefined;
  acknowledging?: Promise<unknown>;
  /** See `isInOrder`. */
  failure?: RequestError;
  /** The releases that are not sent yet, by their options. */
  readonly releases: Map<string, { readonly offsets: bigint[]; readonly sent: Promise<void> }>;
}

export interface HeldRecord {
  readonly lease: Lease;
  readonly offset: bigint;
  readonly deliveries: number;
  /** True once the handler has succeeded. */
  isDone?: boolean;
}

export class Leases {
  readonly #context: LeasesContext;
  readonly #all = new Set<Lease>();
  #tickAtMs = Date.now();
  /** The end of the latest stall. */
  #stallAtMs = 0;
  #stalledMs = 0;

  constructor(context: LeasesContext) {
    this.#context = context;
    const timer = setInterval(() => this.check(), tickMs);
    context.signal.addEventListener("abort", () => clearInterval(timer));
  }

  /** @param sentAtMs When the request was sent. */
  add({ records, stream, streamId, leaseId, leaseMs }: ReceiveRecordsResponse, sentAtMs: number): HeldRecord[] {
    const { group } = this.#context;
    // A response may have been waiting since the beginning of a stall.
    const renewedAtMs = this.#hasStalledSince(sentAtMs) ? sentAtMs : Date.now();
    const name = { stream: this.#context.stream, streamId, group, leaseId };
    const dueAtMs = renewedAtMs + leaseMs / 3;
    const lease: Lease = {
      stream,
      name,
      leaseMs,
      open: new Map(),
      releases: new Map(),
      renewedAtMs,
      freshAtMs: renewedAtMs,
      dueAtMs,
    };
    for (const { offset, deliveries } of records) lease.open.set(offset, { lease, offset, deliveries });
    this.#all.add(lease);
    return [...lease.open.values()];
  }

  /** The total time for which the event loop was blocked. */
  get stalledMs(): number {
    this.check();
    return this.#stalledMs;
  }

  /** Extends the leases that are due. */
  check(): void {
    const nowMs = Date.now();
    const gapMs = nowMs - this.#tickAtMs;
    this.#tickAtMs = nowMs;
    if (gapMs > stallMs) [this.#stallAtMs, this.#stalledMs] = [nowMs, this.#stalledMs + gapMs - tickMs];
    else if (gapMs === 0) return;
    for (const lease of this.#all) {
      if (gapMs > lease.leaseMs / 3) this.#context.onLongStall();
      if (gapMs > stallMs || nowMs >= lease.dueAtMs) lease.extending = this.#extend(lease);
    }
  }

  /**
   * Undefined if a handler that starts now has the whole lease ahead of it. Otherwise extends the lease, and resolves
   * when it is worth asking again.
   */
  refresh(lease: Lease): Promise<void> | undefined {
    return Date.now() - lease.freshAtMs > stallMs ? this.#refresh(lease) : undefined;
  }

  async #refresh(lease: Lease): Promise<void> {
    this.check();
    lease.extending ??= this.#extend(lease);
    await lease.extending;
    // The next handler may block, too, so let the other requests get out first.
    await Promise.all([...this.#all].flatMap((each) => [each.extending, each.acknowledging]));
    // A stricter test would never pass on a slow network, or in a process that is always busy.
    if (Date.now() - lease.renewedAtMs < lease.leaseMs / 3) lease.freshAtMs = Date.now();
    else await pause(stallMs);
  }

  /**
   * Resolves with false if the lease was lost. One request covers all records that finish at about the same time.
   * @throws {RequestError}
   */
  async acknowledge(record: HeldRecord): Promise<boolean> {
    const { lease, offset } = record;
    record.isDone = true;
    if (lease.next === undefined) {
      const offsets: bigint[] = [];
      lease.next = { offsets, lost: this.#acknowledge(lease, offsets) };
      lease.acknowledging = lease.next.lost.catch((error: unknown) => {
        if (this.#context.isInOrder) lease.failure = toRequestError(error);
      });
    }
    lease.next.offsets.push(offset);
    try {
      return !(await lease.next.lost).includes(offset);
    } finally {
      this.#forget(record);
    }
  }

  /**
   * One request covers the records that are released in the same way at about the same time. Never rejects: if the
   * request fails, the records are delivered again when their lease expires.
   */
  async release(
    records: readonly HeldRecord[],
    how: { delayMs?: number; undelivered?: boolean; dead?: boolean; error?: string },
  ): Promise<void> {
    const lease = records[0]?.lease;
    if (lease === undefined) return;
    for (const record of records) this.#forget(record);
    const key = JSON.stringify(how);
    let release = lease.releases.get(key);
    if (release === undefined) {
      const offsets: bigint[] = [];
      const send = async () => {
        // An extension that arrived later would replace the delay.
        await lease.extending;
        await gathered(offsets);
        lease.releases.delete(key);
        const request = { ...lease.name, ...how, offsets };
        await this.#call((consumers, options) => consumers.releaseRecords(request, options), releaseMinMs).catch(
          () => {},
        );
      };
      release = { offsets, sent: send() };
      lease.releases.set(key, release);
    }
    release.offsets.push(...records.map(({ offset }) => offset));
    await release.sent;
  }

  /** Ends a record's lease soon. Unlike a release, that doesn't count as a failure of the record. Never rejects. */
  async expire(record: HeldRecord): Promise<void> {
    const { lease, offset } = record;
    this.#forget(record);
    await lease.extending;
    const request = { ...lease.name, offsets: [offset], leaseMs: leaseMinMs };
    await this.#call((consumers, options) => consumers.extendLease(request, options)).catch(() => {});
  }

  /** Stops extending the lease for this record. */
  #forget({ lease, offset }: HeldRecord): void {
    lease.open.delete(offset);
    if (lease.open.size === 0) this.#all.delete(lease);
  }

  async #acknowledge(lease: Lease, offsets: bigint[]): Promise<bigint[]> {
    await lease.acknowledging;
    await gathered(offsets);
    lease.next = undefined;
    if (lease.failure) throw lease.failure;
    const request = { ...lease.name, offsets };
    return (await this.#call((consumers, options) => consumers.acknowledgeRecords(request, options))).lostOffsets;
  }

  /** Never rejects. */
  async #extend(lease: Lease): Promise<void> {
    const { client, onLost } = this.#context;
    const signal = AbortSignal.any([this.#context.signal]);
    const { name, leaseMs, open } = lease;
    const [beginMs, offsets] = [Date.now(), [...open.keys()]];
    // A short timeout leaves time for more tries before the lease expires. For a very short lease, tries overlap instead.
    const timeoutMs = Math.max(Math.ceil(leaseMs / 6), extendMinMs);
    let lost: bigint[] = [];
    lease.dueAtMs = beginMs + leaseMs / 3;
    try {
      lost = (await client.consumers.extendLease({ ...name, offsets, leaseMs }, { signal, timeoutMs })).lostOffsets;
      lease.renewedAtMs = Math.max(lease.renewedAtMs, beginMs);
    } catch {
      lease.dueAtMs = Date.now() + Math.min(leaseMs / 6, retryMaxMs);
      // After a stall, a timeout says nothing about the node, which still accepts an expired lease that nobody took over.
      if (Date.now() > lease.renewedAtMs + leaseMs && !this.#hasStalledSince(beginMs)) lost = offsets;
    }
    lease.extending = undefined;
    for (const offset of lost) {
      const record = open.get(offset);
      if (record === undefined || record.isDone) continue;
      this.#forget(record);
      onLost(record);
    }
  }

  #call<T>(
    send: (consumers: NodeClient["consumers"], options: CallOptions) => Promise<T>,
    firstTimeoutMs = changeMaxMs,
  ): Promise<T> {
    const { client, signal } = this.#context;
    // Each call gets a signal of its own, because Node warns of a leak if one signal has many listeners.
    const own = AbortSignal.any([signal]);
    let tries = 0;
    const nextTimeoutMs = () => Math.min(firstTimeoutMs * 2 ** tries++, changeMaxMs);
    return whenAnswered(() => send(client.consumers, { signal: own, timeoutMs: nextTimeoutMs() }), own);
  }

  #hasStalledSince(atMs: number): boolean {
    this.check();
    return this.#stallAtMs > atMs;
  }
}

/** Waits for the handlers that are being started, as long as they finish at once and add their offsets. */
async function gathered(offsets: readonly bigint[]): Promise<void> {
  for (let count = 0; count < offsets.length;) {
    count = offsets.length;
    for (let left = 3 * startMicrotasks; left > 0; left--) await undefined;
  }
}
