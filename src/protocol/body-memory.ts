/**
 * Limits the memory of request bodies, from their first byte until their call has ended or their append is answered.
 * Bytes that have arrived can't wait, so some call must fail when they don't fit: a stalled one, or one of a
 * client that holds more, and otherwise the call that brought them.
 * @module
 */
import { Semaphore } from "../base/semaphore.ts";
import type { Clock } from "../host/clock.ts";
import { isWithinShare, stalledAfterMs } from "../model/client-share.ts";
import { limitExceeded, type TailraceError } from "../model/errors.ts";

/** How long a client should wait before it retries a request that was rejected for lack of memory. */
const retryAfterMs = 1000;
/** Bodies up to this size may exceed their client's share, so that its large ones don't stop them. */
const smallMaxBytes = 64 << 10;
/** Larger bodies leave the last eighth of the budget to the others, however many clients send them. */
const ordinaryMaxBytes = 2 << 20;
/** A body that grows by less than this within `stalledAfterMs` is stalled. */
const progressBytes = 64 << 10;
/** The spare memory of a client, and the flow-control window of one connection, must fit into its share. */
const unreadMinBytes = 48 << 20;
/** A client may have one call with a growing flow-control window for each such part of the budget. */
const bytesPerWideCall = 24 << 20;
/** Limits on the bodies that are decompressed at once. A decoder takes up to 16 MiB, and a thread that disks need too. */
const decodersMax = { node: 4, client: 2 };

/** A call that has a body. */
export interface BodyOwner {
  readonly clientName: string;
  readonly channel: { readonly isReceived: boolean; header(name: string): string | undefined };
  /** Whether the call only waits for something to send, so that it can be ended without an effect. */
  readonly isWatching: boolean;
  /** Set by `BodyMemory.of`. The code that ends the call closes it. */
  body: HeldBody | undefined;
  readonly ended: Error | undefined;
  end(why: Error): void;
  turn?(bytes: number | undefined, lane: "bulk"): Promise<void> | undefined;
}

export class BodyMemory {
  readonly #read: Budget;
  readonly #unread: Budget;

  /** @param allocated Called with the size of large buffers that will soon be garbage. */
  constructor(maxBytes: number, clock: Clock, allocated?: (bytes: number) => void) {
    this.#read = new Budget(maxBytes, clock, allocated);
    this.#unread = new Budget(unreadMaxBytes(maxBytes), clock, undefined);
  }

  get bytes(): number {
    return this.#read.bytes + this.#unread.bytes;
  }

  shrink(maxBytes: number): void {
    this.#read.maxBytes = maxBytes;
    this.#unread.maxBytes = unreadMaxBytes(maxBytes);
  }

  /** The memory of the bytes that a call has read. */
  of(call: BodyOwner): HeldBody {
    call.body ??= new HeldBody(this.#read, call);
    return call.body;
  }

  streamed(call: BodyOwner): StreamedMemory {
    return { read: this.of(call), unread: new HeldBody(this.#unread, call) };
  }
}

/** The memory of a body that is read at its call's pace. */
export interface StreamedMemory {
  readonly read: HeldBody;
  /** The bytes that flow control lets the client send before the call asks for them. The reader closes it. */
  readonly unread: HeldBody;
}

interface Client {
  readonly name: string;
  bytes: number;
  calls: number;
  wideCalls: number;
  decoders: Semaphore | undefined;
  decodedBytes?: number;
  converter?: Semaphore;
}

/** One call's part of a budget. */
export class HeldBody {
  bytes = 0;
  progressMs = 0;
  readonly client: Client;
  readonly call: BodyOwner;
  readonly #budget: Budget;
  #sinceProgressBytes = 0;
  #users = 1;
  #isWide = false;

  constructor(budget: Budget, call: BodyOwner) {
    this.#budget = budget;
    this.call = call;
    this.client = budget.join(call.clientName);
  }

  /** Whether the client is far from its share. If it isn't, its calls should slow down. */
  get hasSpare(): boolean {
    return 2 * this.client.bytes <= this.#budget.freeBytes;
  }

  /** @throws {TailraceError} `limit`: the bytes don't fit. */
  reserve(bytes: number): void {
    const budget = this.#budget;
    if (this.#users <= 0 || !budget.makeRoom(this, bytes)) throw budget.full();
    this.#sinceProgressBytes += bytes;
    const mayGiveWay = this.bytes + bytes > smallMaxBytes || !this.call.channel.isReceived;
    if ((mayGiveWay && this.bytes === 0) || this.#sinceProgressBytes >= progressBytes) {
      if (this.#sinceProgressBytes >= progressBytes) budget.allocated?.(this.#sinceProgressBytes);
      this.progressMs = budget.clock.monotonicMs();
      this.#sinceProgressBytes = 0;
    }
    this.#add(bytes);
    if (mayGiveWay) budget.bodies.add(this);
  }

  release(bytes: number): void {
    if (this.#users > 0) this.#add(-bytes);
  }

  /** Whether the call's flow-control window may grow. The client can then send megabytes that nobody has asked for. */
  widen(): boolean {
    const isGranted = (this.client.wideCalls + 1) * bytesPerWideCall <= this.#budget.maxBytes;
    if (this.#isWide || this.#users <= 0 || !isGranted) return this.#isWide;
    this.client.wideCalls++;
    this.#isWide = true;
    return true;
  }

  /** Runs a decoder, once it is the client's turn. */
  async decoding<T>(decode: () => Promise<T>): Promise<T> {
    this.client.decoders ??= new Semaphore(decodersMax.client);
    const { client, call } = this;
    const [own, shared] = [this.client.decoders, this.#budget.decoders];
    await own.acquire();
    try {
      // The size of the output is unknown, so the client pays for its previous one.
      await call.turn?.(client.decodedBytes, "bulk");
      await shared.acquire();
      const beforeBytes = this.bytes;
      try {
        if (call.ended !== undefined) throw call.ended;
        return await decode();
      } finally {
        client.decodedBytes = Math.max(this.bytes - beforeBytes, 0);
        shared.release();
      }
    } finally {
      own.release();
    }
  }

  /**
   * Converts the body, after the client's earlier conversions. `hold` counts memory until the conversion ends. That may
   * exceed the client's share, which its waiting bodies may have filled, but fails if other clients need the memory.
   */
  async converting<T>(convert: (hold: (bytes: number) => void) => Promise<T>): Promise<T> {
    const { client } = this;
    const budget = this.#budget;
    let heldBytes = 0;
    client.converter ??= new Semaphore(1);
    await client.converter.acquire();
    try {
      if (this.call.ended !== undefined) throw this.call.ended;
      return await convert((bytes) => {
        if (bytes > budget.freeBytes && budget.bytes - heldBytes > client.bytes) throw budget.full();
        heldBytes += bytes;
        budget.bytes += bytes;
      });
    } finally {
      budget.bytes -= heldBytes;
      client.converter.release();
    }
  }

  /** Delays `close` until an append has settled: it stays in memory after its call has ended. */
  keepUntil(outcome: Promise<unknown>): void {
    if (this.#users <= 0) return;
    this.#users++;
    const close = () => this.close();
    outcome.then(close, close);
  }

  close(): void {
    if (--this.#users !== 0) return;
    this.#add(-this.bytes);
    if (this.#isWide) this.client.wideCalls--;
    this.#budget.leave(this);
  }

  giveWay(why: Error): void {
    while (this.#users > 0) this.close();
    this.call.end(why);
  }

  #add(bytes: number): void {
    this.bytes += bytes;
    this.client.bytes += bytes;
    this.#budget.bytes += bytes;
  }
}

function unreadMaxBytes(readMaxBytes: number): number {
  return Math.max(readMaxBytes / 2, unreadMinBytes);
}

class Budget {
  bytes = 0;
  maxBytes: number;
  readonly clock: Clock;
  readonly allocated: ((bytes: number) => void) | undefined;
  readonly decoders = new Semaphore(decodersMax.node);
  readonly #clients = new Map<string, Client>();
  /** The bodies that may have to give way. A small one that arrives whole never does. */
  readonly bodies = new Set<HeldBody>();

  constructor(maxBytes: number, clock: Clock, allocated: Budget["allocated"]) {
    this.maxBytes = maxBytes;
    this.clock = clock;
    this.allocated = allocated;
  }

  get freeBytes(): number {
    return this.maxBytes - this.bytes;
  }

  join(name: string): Client {
    const client = this.#clients.get(name) ?? { name, bytes: 0, calls: 0, wideCalls: 0, decoders: undefined };
    if (client.calls++ === 0) this.#clients.set(name, client);
    return client;
  }

  leave(body: HeldBody): void {
    if (this.bodies.size > 0) this.bodies.delete(body);
    if (--body.client.calls === 0) this.#clients.delete(body.client.name);
  }

  /** Ends the calls that must give way, until `body` can grow by `bytes`. Returns whether it can. */
  makeRoom(body: HeldBody, bytes: number): boolean {
    if (this.#fits(body, bytes)) return true;
    const { client } = body;
    const isSmall = body.bytes + bytes <= smallMaxBytes;
    const isModest = client.bytes === body.bytes || client.bytes <= this.maxBytes / 8;
    const stalledSinceMs = this.clock.monotonicMs() - stalledAfterMs;
    const others = [...this.bodies].filter((other) => other !== body && canGiveWay(other));
    others.sort((a, b) => b.client.bytes - a.client.bytes || b.bytes - a.bytes);
    const isStalled = (other: HeldBody) =>
      other.progressMs <= stalledSinceMs &&
      (isSmall || other.bytes > smallMaxBytes) &&
      (isModest || other.client === client);
    // The other client must still hold more afterwards. Otherwise equal clients would keep ending each other's calls.
    const holdsMore = (other: HeldBody) => other.client.bytes - other.bytes >= client.bytes + bytes;
    const isLargeAndStalled = (other: HeldBody) => isStalled(other) && other.bytes >= this.maxBytes / 64;
    for (const mustGiveWay of [isLargeAndStalled, holdsMore, isStalled]) {
      for (const other of others) {
        if (other.bytes === 0 || !mustGiveWay(other)) continue;
        other.giveWay(this.full());
        if (this.#fits(body, bytes)) return true;
      }
    }
    return false;
  }

  #fits(body: HeldBody, bytes: number): boolean {
    const freeBytes = this.freeBytes - bytes;
    if (this.bytes === body.bytes) return freeBytes >= 0;
    if (freeBytes < this.maxBytes / 8) {
      const declaredBytes = Number(body.call.channel.header("content-length")) || 0;
      if (Math.max(declaredBytes, body.bytes + bytes) > ordinaryMaxBytes) return false;
    }
    const heldBytes = body.client.bytes + bytes;
    return isWithinShare(body.bytes + bytes <= smallMaxBytes ? heldBytes / 2 : heldBytes, freeBytes);
  }

  full(): TailraceError {
    const limit = { name: "request_bodies_max_bytes", value: this.maxBytes };
    const hint = "Try again in a moment. Send fewer large requests at once, and each without a pause";
    return limitExceeded("Cannot accept the request", limit, hint, { retryAfterMs, fate: "nothing_written" });
  }
}

function canGiveWay({ bytes, call }: HeldBody): boolean {
  return call.channel.isReceived ? call.isWatching && bytes > smallMaxBytes : bytes > 0;
}
