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
/** Stops and plain questions pass beside any upload. */
const uncountedBodyMaxBytes = 64 << 10;
const uploadLifetimeMs = 5 * 60_000;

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

/** A request's body. All bodies of one user share a limit, so that parallel uploads don't multiply it. */
export class Upload {
  static readonly #large = new Set<Upload>();
  readonly #user: string;
  bytes = 0;
  #expiresAtMs = 0;

  constructor(user: string) {
    this.#user = user;
  }

  /** Counts the body's size so far. Returns whether the user is still within the limit. */
  grow(bytes: number, maxBytes: number): boolean {
    this.bytes = bytes;
    if (bytes <= uncountedBodyMaxBytes) return true;
    this.#expiresAtMs = Date.now() + uploadLifetimeMs;
    let total = 0;
    for (const upload of Upload.#large.add(this)) {
      if (upload.#expiresAtMs < Date.now()) upload.end();
      else if (upload.#user === this.#user) total += upload.bytes;
    }
    if (total > maxBytes) this.end();
    return total <= maxBytes;
  }

  end(): void {
    Upload.#large.delete(this);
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
