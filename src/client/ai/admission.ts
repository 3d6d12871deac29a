/**
 * Bounds a backend's memory: the requests for one chat run one at a time, and all chats share a budget.
 *
 * Cloudflare ends a request without running its `finally` blocks, and doesn't let it wake another request. So waiters
 * poll, and a place expires. Correctness never depends on a place: each append has its condition.
 * @module
 */
import { pause } from "../common/retry.ts";
import { ChatError } from "./chat-error.ts";

/** Counts the size of the request's chat, and waits while the budget is exceeded. */
export type Hold = (bytes: number) => Promise<void>;

interface Place {
  readonly chat: string;
  bytes: number;
  expiresAtMs: number;
}

/** The oldest request that holds bytes may exceed it, so that one always gets ahead. */
const heldMaxBytes = 32 << 20;
/** These never wait for the budget, so one user's photos don't delay the plain chats of others. */
const smallChatMaxBytes = 256 << 10;
const requestsPerChatMax = 128;
const waitMaxMs = 30_000;
const placeLifetimeMs = 10_000;
const pollIntervalMs = 10;
/** Stops and plain questions pass beside any upload, and plain chats beside any running answer. */
const uncountedMaxBytes = { body: 64 << 10, prompt: 1 << 20 };
const holdingLifetimeMs = 5 * 60_000;
/** An upload has stalled if it gains less than this in that time. */
const progressMinBytes = 64 << 10;
const stallMs = 2_000;

/** In order of arrival. */
const queues = new Map<string, Set<Place>>();
const holders = new Set<Place>();
let heldBytes = 0;

export async function admitted<Result>(chat: string, work: (hold: Hold) => Promise<Result>): Promise<Result> {
  firstOf(queues.get(chat));
  const queue = queues.get(chat) ?? new Set();
  if (queue.size >= requestsPerChatMax) throw busy(`${requestsPerChatMax} requests are waiting for "${chat}"`);
  const place = { chat, bytes: 0, expiresAtMs: 0 };
  queues.set(chat, queue.add(place));
  const waitUntil = async (mayRun: () => boolean) => {
    for (const endMs = Date.now() + waitMaxMs; ; await pause(pollIntervalMs)) {
      place.expiresAtMs = Date.now() + placeLifetimeMs;
      if (mayRun()) return;
      if (Date.now() > endMs) throw busy(`A request for "${chat}" has waited for ${waitMaxMs / 1_000} s`);
    }
  };
  try {
    await waitUntil(() => firstOf(queue) === place || !queue.has(place));
    return await work(async (bytes) => {
      heldBytes += bytes - place.bytes;
      place.bytes = bytes;
      holders.add(place);
      await waitUntil(() => firstOf(holders) === place || heldBytes <= heldMaxBytes || bytes <= smallChatMaxBytes);
    });
  } finally {
    leave(place);
  }
}

/** Bytes that one user's request holds for a while. They share a limit, so that parallel requests don't multiply it. */
export class Holding {
  static readonly #large = new Set<Holding>();
  readonly #kind: keyof typeof uncountedMaxBytes;
  readonly #user: string;
  bytes = 0;
  /** Set while an upload arrives. Frees its memory, and makes it fail. */
  evict: (() => void) | undefined;
  #expiresAtMs = 0;
  #progress = { bytes: 0, atMs: 0 };

  constructor(kind: keyof typeof uncountedMaxBytes, user: string) {
    this.#kind = kind;
    this.#user = user;
  }

  /** Counts the size so far. Returns whether the user's holdings of this kind are still within the limit. */
  grow(bytes: number, maxBytes: number): boolean {
    this.bytes = bytes;
    if (bytes <= uncountedMaxBytes[this.#kind]) return true;
    this.#expiresAtMs = Date.now() + holdingLifetimeMs;
    if (bytes >= this.#progress.bytes + progressMinBytes) this.#progress = { bytes, atMs: Date.now() };
    const own: Holding[] = [];
    for (const other of Holding.#large.add(this)) {
      if (other.#expiresAtMs < Date.now()) other.#expel();
      else if (other.#user === this.#user && other.#kind === this.#kind) own.push(other);
    }
    let total = own.reduce((sum, other) => sum + other.bytes, 0);
    for (const other of own) {
      if (total <= maxBytes) break;
      if (other === this || !other.evict || Date.now() - other.#progress.atMs < stallMs) continue;
      total -= other.bytes;
      other.#expel();
    }
    if (total > maxBytes) this.end();
    return total <= maxBytes;
  }

  end(): void {
    Holding.#large.delete(this);
  }

  #expel(): void {
    this.end();
    this.evict?.();
  }
}

function firstOf(places: Iterable<Place> = []): Place | undefined {
  for (const place of places) {
    if (place.expiresAtMs > Date.now()) return place;
    leave(place);
  }
  return undefined;
}

function leave(place: Place): void {
  heldBytes -= place.bytes;
  place.bytes = 0;
  holders.delete(place);
  const queue = queues.get(place.chat);
  if (queue?.delete(place) && queue.size === 0) queues.delete(place.chat);
}

export function busy(why: string): ChatError {
  return new ChatError("unavailable", { cause: new Error(`${why}, which is the limit`) });
}
