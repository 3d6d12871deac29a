/**
 * The one budget for all bytes that push holds: batches that are being read, records, bodies and connections.
 * - A read may return a whole batch, whatever it asks for. So a part of the budget is divided into slots for reads.
 * - The rest is claimed before it is used. A claim never waits to grow, so claims can't deadlock.
 * - A subscription takes no more than it leaves free, and the subscriptions of one owner leave some for other owners.
 * - Stalled requests give way to an owner who has less.
 * @module
 */
import { Semaphore } from "../base/semaphore.ts";
import { settlesWithin } from "../base/sleep.ts";
import type { ConsumedStream } from "../consumer/group-reads.ts";
import type { Clock } from "../host/clock.ts";
import { defaultLimits } from "../model/limits.ts";
import type { Stream } from "../stream/types.ts";

const defaultMaxBytes = 64 << 20;
/** The part of the budget that is kept for reads. */
const readFraction = 1 / 4;
/** A slower read is waiting for another node or the archive, and has no batch yet. It gives up its slot. */
const readSlotMaxMs = 500;
/** A request without a response counts as stalled after this time. */
export const stallMs = 3_000;
/** An owner's total stays within this multiple of the free bytes, for the first claim of a subscription and for more. */
const ownedPerFreeByte = { first: 7, more: 3 };

export interface MemoryOptions {
  readonly clock: Clock;
  /** Default: 64 MiB. A record that needs more than the budget is sent alone. From 16 MiB on, one of 1 MiB fits. */
  readonly memoryMaxBytes?: number | undefined;
  readonly batchMaxBytes?: number;
  /** Called after each read. See `collectAfterGrowth`. */
  readonly collect?: () => void;
}

/** One subscription's use of the budget. */
export interface Account {
  owner: string;
  bytes: number;
  /** It has given way since its last success, so it can't displace others. Slow requests would otherwise never end. */
  hasGivenWay: boolean;
  /** Called when the claim that it waits for would succeed. */
  readonly wake: () => void;
}

export interface Claim {
  readonly account: Account;
  /** The account's owner may change meanwhile. */
  readonly owner: string;
  /** 0 once it is released. */
  bytes: number;
}

export class PushMemory {
  /** Limit on all claims together. */
  readonly claimsMaxBytes: number;
  readonly #options: MemoryOptions;
  readonly #readSlots: Semaphore;
  readonly #owned = new Map<string, number>();
  /** The bytes that each account waits for, in order of arrival. */
  readonly #waiting = new Map<Account, number>();
  /** The claims of requests in flight. The oldest is first. */
  readonly #requests = new Map<Claim, { readonly sinceMs: number; readonly cancel: () => void }>();
  /** The first in line of the waiting accounts that have nothing. */
  #starved: Account | undefined;
  #bytes = 0;

  constructor(options: MemoryOptions) {
    const { memoryMaxBytes = defaultMaxBytes, batchMaxBytes = defaultLimits.batchMaxBytes } = options;
    const slots = Math.max(Math.floor((memoryMaxBytes * readFraction) / batchMaxBytes), 1);
    this.#options = options;
    this.#readSlots = new Semaphore(slots);
    this.claimsMaxBytes = Math.max(memoryMaxBytes - slots * batchMaxBytes, memoryMaxBytes / 2);
  }

  /** The bytes of all claims. */
  get bytes(): number {
    return this.#bytes;
  }

  /** The stream, with reads that wait for a slot. The reader must copy the records that it keeps. */
  reader(owner: string, stream: ConsumedStream & Pick<Stream, "readPatienceMs">): ConsumedStream {
    return {
      get highWatermark() {
        return stream.highWatermark;
      },
      confirm: () => stream.confirm(),
      read: (request) => this.inSlot(owner, stream.readPatienceMs(request.startOffset), () => stream.read(request)),
    };
  }

  /** Runs work that reads batches. Owners are served round robin. @param patienceMs See `Stream.readPatienceMs`. */
  async inSlot<T>(owner: string, patienceMs: number | undefined, read: () => Promise<T>): Promise<T> {
    await this.#readSlots.acquire(owner);
    try {
      const reading = read();
      await settlesWithin(this.#options.clock, reading, Math.min(patienceMs ?? readSlotMaxMs, readSlotMaxMs));
      // Not awaited, so that a slow read releases its slot now.
      return reading;
    } finally {
      this.#readSlots.release();
      this.#options.collect?.();
    }
  }

  /** Returns undefined if there is no room. The account then waits, until a claim succeeds or `stopWaiting` is called. */
  claim(account: Account, bytes: number): Claim | undefined {
    if (this.#fits(account, bytes)) {
      this.stopWaiting(account);
      return this.#add({ account, owner: account.owner, bytes: 0 }, bytes);
    }
    const isNew = !this.#waiting.has(account);
    this.#waiting.set(account, bytes);
    if (isNew) this.#lineUp();
    return undefined;
  }

  stopWaiting(account: Account): void {
    if (this.#waiting.delete(account) && account === this.#starved) this.#lineUp();
  }

  /** Raises a claim to at least `bytes`. Returns false if there is no room. */
  grow(claim: Claim, bytes: number): boolean {
    if (bytes <= claim.bytes) return true;
    if (claim.bytes === 0 || !this.#fits(claim.account, bytes - claim.bytes)) return false;
    this.#add(claim, bytes - claim.bytes);
    return true;
  }

  /** Moves bytes to a claim of their own. @param cancel Ends the request that holds them, if it must give way. */
  split(from: Claim, bytes: number, cancel: (() => void) | undefined): Claim {
    this.#add(from, -Math.min(bytes, from.bytes));
    const claim = this.#add({ ...from, bytes: 0 }, bytes);
    if (cancel !== undefined) this.#requests.set(claim, { sinceMs: this.#options.clock.monotonicMs(), cancel });
    return claim;
  }

  /** Idempotent. Wakes waiting accounts before it returns. */
  release(claim: Claim): void {
    this.#remove(claim);
    if (this.#waiting.size === 0) return;
    for (const [account, bytes] of this.#lineUp()) if (this.#fits(account, bytes)) account.wake();
  }

  /** Cancels stalled requests of the owners who have the most, for the accounts that have nothing. Call it regularly. */
  displaceStalled(): void {
    const stalledMs = this.#options.clock.monotonicMs() - stallMs;
    for (const [account, bytes] of this.#lineUp()) {
      if (account.bytes > 0 || account.hasGivenWay) continue;
      const ownBytes = this.#ownedBy(account);
      const minBytes = Math.max(this.#bytes / (this.#owned.size + 1), ownBytes === 0 ? 0 : ownBytes + bytes);
      for (const [claim, { sinceMs, cancel }] of minBytes > this.#bytes ? [] : this.#requests) {
        if (sinceMs > stalledMs || this.#fits(account, bytes)) break;
        if (this.#ownedBy(claim) < minBytes) continue;
        claim.account.hasGivenWay = true;
        cancel();
        this.#remove(claim);
      }
      if (this.#fits(account, bytes)) account.wake();
    }
  }

  #fits(account: Account, bytes: number): boolean {
    if (this.#bytes === 0) return true;
    const freeBytes = this.claimsMaxBytes - this.#bytes - bytes;
    const ownedBytes = this.#ownedBy(account);
    const starved = this.#starved;
    const starvedBytes = starved === undefined ? Number.POSITIVE_INFINITY : this.#ownedBy(starved);
    if (ownedBytes === 0) return freeBytes >= 0;
    // Small claims must not take the bytes that become free, while a large one waits for them.
    if (account.bytes === 0)
      return ownedBytes <= starvedBytes && ownedBytes + bytes <= ownedPerFreeByte.first * freeBytes;
    const isInShare = account.bytes + bytes <= freeBytes && ownedBytes + bytes <= ownedPerFreeByte.more * freeBytes;
    return isInShare && ownedBytes < starvedBytes;
  }

  /** The waiting accounts, beginning with the owner who has the least. */
  #lineUp(): [Account, number][] {
    const line = [...this.#waiting].sort(([a], [b]) => this.#ownedBy(a) - this.#ownedBy(b));
    this.#starved = line.find(([{ bytes, hasGivenWay }]) => bytes === 0 && !hasGivenWay)?.[0];
    return line;
  }

  #ownedBy({ owner }: Account | Claim): number {
    return this.#owned.get(owner) ?? 0;
  }

  #remove(claim: Claim): void {
    this.#requests.delete(claim);
    this.#add(claim, -claim.bytes);
  }

  #add(claim: Claim, bytes: number): Claim {
    const ownedBytes = this.#ownedBy(claim) + bytes;
    if (ownedBytes === 0) this.#owned.delete(claim.owner);
    else this.#owned.set(claim.owner, ownedBytes);
    claim.bytes += bytes;
    claim.account.bytes += bytes;
    this.#bytes += bytes;
    return claim;
  }
}
