import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { fromCreator, type TokenCreator, toCreator } from "./catalogue.ts";
import { SubscriptionSchema } from "./gen/tailrace/storage/v1/storage_pb.ts";
import type { PushFailure } from "./gen/tailrace/v1/push_pb.ts";
import { fromPosition, toPosition } from "./position.ts";
import { type PushEventsName, pushEvents, pushEventsName } from "./push-events.ts";

/** A subscription as stored in a record of `_consumers`. The record's key holds its name. */
export interface StoredSubscription {
  /** When it was created, in microseconds since 1970. */
  readonly id: number;
  /** Counts the replays. The groups of earlier generations are void. */
  readonly generation: number;
  /** Whether workers pull the records. The subscription then has no endpoint, batch or concurrency. */
  readonly pull: boolean;
  /** In any other cluster, such as a restored one, a webhook is paused. */
  readonly clusterId: string;
  /** A pattern of stream names. */
  readonly streams: string;
  /** Records that were appended and due before this time are not delivered. */
  readonly fromMicros: number;
  readonly owner: TokenCreator;
  /** The URL, the headers and the signing secrets. */
  readonly sealed: Uint8Array;
  readonly origin: string;
  readonly headerNames: readonly string[];
  readonly previousSecretUntilMicros: number;
  readonly batch: number;
  readonly concurrency: number;
  readonly timeoutMs: number;
  readonly ordersStream: boolean;
  readonly events: PushEventsName;
  /** Empty for none. */
  readonly deadLetterStream: string;
  readonly deliveriesMax: number;
  /** Whether each of a gateway's errors counts as a failed delivery, even in an outage. */
  readonly countUnavailable: boolean;
  /** Empty unless it is paused. */
  readonly pauseReason: string;
  /** The dead-letter stream and its end, at the time of its last replay. */
  readonly replayed: { readonly streamId: number; readonly endOffset: number } | undefined;
  /** The unacknowledged records of streams that were deleted. */
  readonly deleted: number;
  /** `deleted` covers the deletions below this index of `_meta`. Undefined if an older node has dropped it. */
  readonly countedIndex?: number;
  /** How often it may have missed records that `deleted` lacks. */
  readonly uncountedLosses: number;
  /** Why dead letters can't be moved. Empty if they can. */
  readonly moveFailure: string;
  readonly lastError: PushFailure | undefined;
}

export function encodeSubscription(subscription: StoredSubscription): Uint8Array {
  const { id, fromMicros, owner, headerNames, previousSecretUntilMicros, replayed, deleted, ...plain } = subscription;
  const message = create(SubscriptionSchema, {
    ...plain,
    events: pushEvents[plain.events],
    id: fromPosition(id),
    fromUs: fromPosition(fromMicros),
    owner: toCreator(owner),
    headerNames: [...headerNames],
    previousSecretUntilUs: fromPosition(previousSecretUntilMicros),
    replayedStreamId: fromPosition(replayed?.streamId ?? 0),
    replayedEndOffset: fromPosition(replayed?.endOffset ?? 0),
    deleted: fromPosition(deleted),
    countedIndex: fromPosition(subscription.countedIndex ?? 0),
  });
  return toBinary(SubscriptionSchema, message);
}

export function decodeSubscription(value: Uint8Array): StoredSubscription {
  const message = fromBinary(SubscriptionSchema, value);
  const streamId = toPosition(message.replayedStreamId, "replayed_stream_id");
  const endOffset = toPosition(message.replayedEndOffset, "replayed_end_offset");
  return {
    id: toPosition(message.id, "id"),
    generation: message.generation,
    pull: message.pull,
    clusterId: message.clusterId,
    streams: message.streams,
    fromMicros: toPosition(message.fromUs, "from_us"),
    owner: fromCreator(message.owner),
    sealed: message.sealed,
    origin: message.origin,
    headerNames: message.headerNames,
    previousSecretUntilMicros: toPosition(message.previousSecretUntilUs, "previous_secret_until_us"),
    batch: message.batch,
    concurrency: message.concurrency,
    timeoutMs: message.timeoutMs,
    ordersStream: message.ordersStream,
    events: pushEventsName(message.events) ?? "records",
    deadLetterStream: message.deadLetterStream,
    deliveriesMax: message.deliveriesMax,
    countUnavailable: message.countUnavailable,
    pauseReason: message.pauseReason,
    replayed: streamId === 0 ? undefined : { streamId, endOffset },
    deleted: toPosition(message.deleted, "deleted"),
    ...(message.countedIndex > 0n && { countedIndex: toPosition(message.countedIndex, "counted_index") }),
    uncountedLosses: message.uncountedLosses,
    moveFailure: message.moveFailure,
    lastError: message.lastError,
  };
}
