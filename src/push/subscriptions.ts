/**
 * The subscriptions in `_consumers`, and the rules that hold among them.
 * @module
 */
import { type ConsumerLog, type ConsumerName, keyOf } from "../consumer/consumer-log.ts";
import type { KeyedValues } from "../consumer/keyed-log.ts";
import { invalidField, limitExceeded } from "../model/errors.ts";
import { holderOf } from "../model/holder.ts";
import { shareOf, shareUsed } from "../model/limit-share.ts";
import type { Limits } from "../model/limits.ts";
import { coversStream, PatternSet } from "../model/stream-pattern.ts";
import type { Stream } from "../stream/types.ts";
import { decodeSubscription, encodeSubscription, type StoredSubscription } from "../wire/subscription.ts";

const subscriptionsMax = { name: "subscriptions_max", value: 1_000 };
/** Each subscription that covers a stream stores a group for it. */
const ofStreamMax = { name: "subscriptions_of_stream_max", value: 32 };
/** Clients within their share may exceed that limit up to this count, so that no client can lock the others out. */
const ofStreamSharedMax = 2 * ofStreamMax.value;
/** Subscriptions belong to no stream. */
const streamId = 0;
const keyPrefix = keyOf("subscription", { streamId, name: "" });

export interface Subscription extends StoredSubscription {
  readonly name: string;
}

/** The name of the subscription's group in each of its streams. */
export function groupNameOf({ id, generation }: Subscription): string {
  return `${id}.${generation}`;
}

/** Returns the new state of a subscription, or undefined to delete it. It may be called again, and may throw. */
export type SubscriptionChange = (known: Subscription | undefined) => Subscription | undefined;

/** The caller of a change. */
export interface ChangeOptions {
  /** Limits how many subscriptions the owner of a new one may have. Undefined if callers can't authenticate. */
  readonly share?: Limits | undefined;
  /** Whether errors may name the subscriptions of this pattern. By default they name none. */
  readonly isShown?: (streams: string) => boolean;
  /** Groups to delete in the same commit. */
  readonly deletes?: readonly ConsumerName[];
}

/** @throws {NotLeaderError} This node doesn't lead `_consumers`, which each method takes as `log`. */
export class Subscriptions {
  readonly #log: ConsumerLog;

  constructor(log: ConsumerLog) {
    this.#log = log;
  }

  all(log: Stream): Promise<Subscription[]> {
    return this.#log.transact(log, (values) => this.#all(values));
  }

  /** Resolves with the new state. */
  change(
    log: Stream,
    name: string,
    change: SubscriptionChange,
    options: ChangeOptions,
  ): Promise<Subscription | undefined> {
    return this.#log.transact(log, (values) => {
      const known = find(values, name);
      const changed = change(known);
      for (const group of options.deletes ?? []) values.set(keyOf("push", group), undefined);
      if (changed === known) return known;
      if (changed !== undefined && changed.deadLetterStream !== known?.deadLetterStream) {
        const others = this.#all(values).filter((other) => other.name !== name);
        if (known === undefined) checkRoom(changed, others, options.share);
        checkDeadLetters(changed, others, options);
      }
      values.set(keyPrefix + name, changed && encodeSubscription(changed));
      return changed;
    });
  }

  #all(values: KeyedValues): Subscription[] {
    const keys = [...this.#log.keys(values, "subscription", streamId)];
    return keys.flatMap((key) => find(values, key.slice(keyPrefix.length)) ?? []);
  }
}

function find(values: KeyedValues, name: string): Subscription | undefined {
  const value = values.get(keyPrefix + name);
  return value && { name, ...decodeSubscription(value) };
}

function checkRoom(added: Subscription, others: readonly Subscription[], limits: Limits | undefined): void {
  const what = `Cannot create subscription "${added.name}"`;
  const hint = "Delete subscriptions that are not needed";
  if (others.length >= subscriptionsMax.value) throw limitExceeded(what, subscriptionsMax, hint);
  const owned = others.filter(({ owner }) => holderOf(owner) === holderOf(added.owner));
  if (limits !== undefined && owned.length >= shareOf(subscriptionsMax.value, limits))
    throw shareUsed(what, subscriptionsMax, limits, hint);

  const counts = new Map<string, number>();
  for (const { streams } of others) counts.set(streams, (counts.get(streams) ?? 0) + 1);
  const patterns = new PatternSet(counts.keys());
  // Two patterns overlap only if one covers the other. So the count is highest at one of the patterns themselves.
  for (const within of [added.streams, ...counts.keys()].filter((pattern) => coversStream(added.streams, pattern))) {
    const count = patterns.covering(within).reduce((sum, pattern) => sum + (counts.get(pattern) ?? 0), 0);
    if (count < ofStreamMax.value) continue;
    const own = owned.filter(({ streams }) => coversStream(streams, within)).length;
    const isInShare = limits !== undefined && own < shareOf(ofStreamMax.value, limits);
    if (!isInShare || count >= ofStreamSharedMax)
      throw limitExceeded(what, ofStreamMax, `${hint}, or choose fewer streams`);
  }
}

function checkDeadLetters(
  { streams, deadLetterStream: name }: Subscription,
  others: readonly Subscription[],
  { isShown }: ChangeOptions,
): void {
  if (name === "") return;
  const field = "dead_letter_stream";
  if (coversStream(streams, name)) {
    const why = `"${name}" matches "${streams}", so the subscription would send its own dead letters again and again`;
    throw invalidField(field, why, "Use a stream outside that pattern");
  }
  if (others.some((other) => other.deadLetterStream === name)) {
    const why = `another subscription sends its dead letters to "${name}", and a replay would mix them up`;
    throw invalidField(field, why, "Use one stream for each subscription");
  }
  // Each stream, with the subscriptions that lead to it. The loop also visits the streams that it adds.
  const reached = new Map<string, readonly Subscription[]>([[name, []]]);
  for (const [stream, path] of reached) {
    if (coversStream(streams, stream)) {
      const names = path.map((other) => (isShown?.(other.streams) ? `"${other.name}"` : "(hidden)"));
      const through = `${path.length === 1 ? "subscription" : "subscriptions"} ${names.join(", ")}`;
      const why = `the dead letters in "${name}" return to "${streams}" through the ${through}, so a record could fail in a loop`;
      throw invalidField(field, why, "Use a stream that no subscription delivers");
    }
    for (const other of others) {
      const next = other.deadLetterStream;
      if (next !== "" && !reached.has(next) && coversStream(other.streams, stream)) reached.set(next, [...path, other]);
    }
  }
}
