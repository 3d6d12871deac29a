/**
 * The sender's view of the world: the network, the push keys, and the ends of streams.
 * @module
 */

import type { ConsumedStream } from "../consumer/group-reads.ts";
import type { ConsumerGroups } from "../consumer/groups.ts";
import type { Clock } from "../host/clock.ts";
import type { LocalStreams } from "../stream/local-streams.ts";
import type { StreamEnd, Watched } from "../stream/stream-ends.ts";
import type { Stream, Streams } from "../stream/types.ts";
import type { UseFeature } from "../wire/features.ts";
import type { PushMemory } from "./memory.ts";
import type { Owners } from "./owners.ts";

/** HTTP requests to the endpoints of users. Every connection goes to an address that the guard has checked. */
export interface Outbound {
  /**
   * Checks the URL of a subscription that is being set. A name that can't be resolved now passes.
   * @throws {TailraceError} `invalid_field`: the URL is malformed, or this node would never call it.
   */
  check(url: string): Promise<void>;
  /** Never rejects. Resolves by the deadline, or as soon as the response's head has arrived. */
  post(request: Post): Promise<PostOutcome>;
  /** Ends all requests and connections. */
  close(): void;
}

export interface Post {
  readonly url: string;
  readonly headers: Readonly<Record<string, string>>;
  readonly body: Uint8Array;
  /** On the monotonic clock. No byte is written after this time, even if the process was paused. */
  readonly deadlineMs: number;
  /** Ends the request at once. */
  readonly signal?: AbortSignal;
}

/** `why` continues a sentence, such as "the connection was refused". It has no part of the URL but its origin. */
export type PostOutcome =
  | {
      readonly kind: "response";
      readonly status: number;
      readonly retryAfterMs: number | undefined;
      readonly error?: string;
    }
  /** The endpoint takes no requests, and has not received this one. */
  | { readonly kind: "unreachable"; readonly why: string }
  /** The endpoint may have received the request, but no response has arrived. */
  | { readonly kind: "unanswered"; readonly why: string };

/** The operator's keys, which seal the secrets of subscriptions. The first key seals, and each key opens. */
export interface PushKeys {
  /** Identify the keys, without revealing them. */
  readonly fingerprints: readonly [string, ...string[]];
  /** @param context Binds the result to one subscription: `open` needs the same text. */
  seal(plain: Uint8Array, context: string): Uint8Array;
  /** Undefined if no key opens it. */
  open(sealed: Uint8Array, context: string): Uint8Array | undefined;
  /** Whether the first key has sealed it. */
  isCurrent(sealed: Uint8Array): boolean;
}

/** Why a subscription is blocked. */
export interface Obstacle {
  readonly reason: string;
  /** On the monotonic clock. Absent if the sender waits for an event instead. */
  readonly retryAtMs?: number;
}

export type { StreamEnd };

/**
 * Reports the ends of all streams of the cluster that the patterns cover, then each change, until the returned function
 * is called. Reports may repeat, or be lower than earlier ones. The latest end is always reported, whichever nodes fail.
 */
export type WatchEnds = (watched: Watched, listener: (ends: readonly StreamEnd[]) => void) => () => void;

/** The dependencies of a sender, for one term of the leader of `_consumers`. */
export interface SenderContext {
  /** The stream `_consumers`. */
  readonly log: Stream;
  /** False once the node is stopping, or its term has ended. Another node may then have changed the subscriptions. */
  readonly maySend: () => boolean;
  readonly clusterId: string;
  readonly nodeId: string;
  /** The groups of subscriptions. */
  readonly groups: ConsumerGroups;
  /** All streams of the cluster, used under the node's own identity. */
  readonly streams: Pick<Streams<PushedStream>, "find" | "isDeleted" | "onChange">;
  readonly watchEnds: WatchEnds;
  readonly local: Pick<LocalStreams, "catalogue" | "meta" | "get">;
  readonly owners: Owners;
  /** Shared with earlier senders, whose requests may still be in flight. */
  readonly memory: PushMemory;
  /** Undefined if the node has no push key. */
  readonly access: { readonly keys: PushKeys; readonly outbound: Outbound } | undefined;
  /** See `Thresholds.pushPairsMax`. */
  readonly pairsMax: number;
  readonly useFeature: UseFeature;
  /** Resolves unless a node is known to lack this push key. */
  readonly checkKey: (fingerprint: string, action: string) => Promise<void>;
  readonly clock: Clock;
  /** The wall time, corrected by the clocks of the other voters. */
  readonly nowMicros: () => number;
  /** From 0 to 1. */
  readonly random: () => number;
  /** Reports an error of background work. Rejections and changes of leader are ignored. */
  readonly failed: (error: unknown) => void;
}

export type PushedStream = ConsumedStream & Pick<Stream, "logStart" | "readPatienceMs" | "resolve" | "append">;
