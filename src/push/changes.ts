/**
 * The changes that callers make to a subscription, as pure functions.
 * @module
 */
import { timingSafeEqual } from "node:crypto";
import { invalidField, TailraceError } from "../model/errors.ts";
import { holderOf } from "../model/holder.ts";
import { isPrefixPattern } from "../model/stream-pattern.ts";
import type { TokenCreator } from "../wire/catalogue.ts";
import type { Subscription } from "./subscriptions.ts";
import { openEndpoint, type PushTarget, sealEndpoint } from "./target.ts";
import type { PushKeys } from "./types.ts";

/** How long the previous secret signs after a rotation. */
const rotationMicros = 24 * 60 * 60 * 1e6;
const noSecret = new Uint8Array();

/** Absent fields keep their value. */
export interface SubscriptionSettings {
  readonly name: string;
  readonly streams: string | undefined;
  readonly url: string | undefined;
  readonly headers: PushTarget["headers"] | undefined;
  readonly secret: Uint8Array | undefined;
  readonly fromMicros: number | undefined;
  readonly batch: number | undefined;
  readonly concurrency: number | undefined;
  readonly timeoutMs: number | undefined;
  readonly ordersStream: boolean | undefined;
  readonly events: Subscription["events"] | undefined;
  readonly deadLetterStream: string | undefined;
  readonly deliveriesMax: number | undefined;
  readonly countUnavailable: boolean | undefined;
  readonly pull: boolean;
  readonly takesOver: boolean;
}

export interface ChangeContext {
  readonly keys: PushKeys;
  readonly clusterId: string;
  readonly nowMicros: number;
  /** The secret to use if one is needed, and the caller has given none. */
  readonly freshSecret: Uint8Array;
}

type Creation = Pick<ChangeContext, "clusterId" | "nowMicros">;

export interface SetResult {
  readonly subscription: Subscription;
  readonly isCreated: boolean;
  readonly usesFreshSecret: boolean;
  readonly areHeadersDropped: boolean;
  /** Whether the subscription now has the rights of the caller's credential. */
  readonly isOwnerSet: boolean;
  /** Whether the change may send records to another recipient, while another caller remains the owner. */
  readonly redirectsForOther: boolean;
}

/** Creates or changes a webhook. @throws {TailraceError} */
export function withSettings(
  known: Subscription | undefined,
  given: SubscriptionSettings,
  caller: TokenCreator,
  context: ChangeContext,
): SetResult {
  const base = known ?? blankSubscription(given, context);
  checkImmutable(base, { ...given, pull: false });
  // After the loss of a push key, a URL replaces the whole endpoint, and the subscription keeps its position.
  const before = known && openEndpoint(context.keys, known);
  const url = given.url ?? before?.url;
  if (url === undefined) throw known === undefined ? missing("url", given) : keyLost(known);
  if (before !== undefined && given.secret !== undefined && !isSame(given.secret, before.secret)) {
    const hint = `Leave it out, or replace the secret with: tailrace push rotate ${given.name}`;
    throw invalidField("secret", `subscription "${given.name}" exists, and has another secret`, hint);
  }
  // Without the key, only the origin of the old URL is known.
  const { href, origin } = new URL(url);
  const isNewUrl = before === undefined ? origin !== base.origin : href !== new URL(before.url).href;
  // The headers may be credentials for the old URL, and the caller may not know them.
  const keptHeaders = before === undefined || isNewUrl ? [] : before.headers;
  const endpoint = {
    url,
    headers: given.headers ?? keptHeaders,
    secret: before?.secret ?? given.secret ?? context.freshSecret,
    previousSecret: before?.previousSecret ?? noSecret,
  };
  const changed = withSharedSettings(base, given);
  const { deadLetterStream } = changed;
  const isOwn = holderOf(caller) === holderOf(base.owner);
  // The caller who chose the URL stays checked: an editor may not even know it. That includes an editor with the
  // owner's name, because a stolen credential of that name may have chosen the URL.
  const isNewTarget = isNewUrl && (before === undefined || targetOf(url) !== targetOf(before.url));
  const isOwnerSet = given.takesOver || isNewTarget || (isOwn && given.url !== undefined);
  const hasNewDeadLetters = deadLetterStream !== "" && deadLetterStream !== base.deadLetterStream;
  // A header or a query can choose the account at a service that many customers share.
  const redirects =
    before === undefined || isNewUrl || hasNewDeadLetters || !isSame(bytesOf(endpoint.headers), bytesOf(keptHeaders));
  return {
    subscription: {
      ...changed,
      ...sealEndpoint(context.keys, base, endpoint),
      owner: isOwnerSet ? caller : base.owner,
      previousSecretUntilMicros: before === undefined ? 0 : base.previousSecretUntilMicros,
      batch: given.batch ?? base.batch,
      concurrency: given.concurrency ?? base.concurrency,
      countUnavailable: given.countUnavailable ?? base.countUnavailable,
      moveFailure: "",
    },
    isCreated: known === undefined,
    usesFreshSecret: endpoint.secret === context.freshSecret,
    areHeadersDropped: given.headers === undefined && keptHeaders.length < base.headerNames.length,
    isOwnerSet,
    redirectsForOther: redirects && !isOwnerSet && !isOwn,
  };
}

/** Creates or changes a subscription with `pull`. @throws {TailraceError} */
export function withPullSettings(
  known: Subscription | undefined,
  given: SubscriptionSettings,
  caller: TokenCreator,
  creation: Creation,
): SetResult {
  const { url, headers, secret, batch, concurrency, countUnavailable } = given;
  const ofWebhook = { url, headers, secret, batch, concurrency, count_unavailable: countUnavailable || undefined };
  for (const [field, value] of Object.entries(ofWebhook)) {
    if (value === undefined) continue;
    throw invalidField(field, `it applies to webhooks, and workers pull from "${given.name}"`, "Leave it out");
  }
  const base = known ?? { ...blankSubscription(given, creation), pull: given.pull, batch: 0, concurrency: 0 };
  checkImmutable(base, { ...given, pull: true });
  if (!isPrefixPattern(base.streams)) {
    const hint = "Use a prefix followed by *, such as orders/*. The workers of one stream share a consumer group";
    throw invalidField("streams", `"${base.streams}" is one stream`, hint);
  }
  const changed = withSharedSettings(base, given);
  // Moves use the owner's permissions, so they must depend on the caller who has chosen their target.
  const hasNewDeadLetters = changed.deadLetterStream !== "" && changed.deadLetterStream !== base.deadLetterStream;
  const isOwnerSet = known === undefined || given.takesOver || hasNewDeadLetters;
  return {
    subscription: { ...changed, owner: isOwnerSet ? caller : base.owner },
    isCreated: known === undefined,
    usesFreshSecret: false,
    areHeadersDropped: false,
    isOwnerSet,
    redirectsForOther: false,
  };
}

function checkImmutable(base: Subscription, given: SubscriptionSettings): void {
  if ((given.streams ?? base.streams) !== base.streams) throw immutable("streams", base, `delivers "${base.streams}"`);
  if (given.pull !== base.pull) throw immutable("pull", base, base.pull ? "is for workers" : "sends to a URL");
  if ((given.ordersStream ?? base.ordersStream) !== base.ordersStream) {
    throw immutable("order", base, `orders by ${base.ordersStream ? "stream" : "key"}`);
  }
  if ((given.events ?? base.events) !== base.events) throw immutable("events", base, `has the events "${base.events}"`);
}

function withSharedSettings(base: Subscription, given: SubscriptionSettings): Subscription {
  const deadLetterStream = given.deadLetterStream ?? base.deadLetterStream;
  return {
    ...base,
    timeoutMs: given.timeoutMs ?? base.timeoutMs,
    deadLetterStream,
    deliveriesMax: given.deliveriesMax ?? base.deliveriesMax,
    replayed: deadLetterStream === base.deadLetterStream ? base.replayed : undefined,
  };
}

/** @throws {TailraceError} The node lacks the key. */
export function withSecret(known: Subscription, secret: Uint8Array, { keys, nowMicros }: ChangeContext): Subscription {
  const before = openEndpoint(keys, known);
  if (before === undefined) throw keyLost(known);
  // A repeated request must not displace the secret that the receiver may still use.
  if (isSame(secret, before.secret)) return known;
  const sealed = sealEndpoint(keys, known, { ...before, secret, previousSecret: before.secret });
  return { ...known, ...sealed, previousSecretUntilMicros: nowMicros + rotationMicros };
}

/** Seals the endpoint with the first key, so that the operator can remove the others. */
export function resealed(known: Subscription, keys: PushKeys): Subscription {
  const endpoint = keys.isCurrent(known.sealed) ? undefined : openEndpoint(keys, known);
  return endpoint === undefined ? known : { ...known, ...sealEndpoint(keys, known, endpoint) };
}

/** A subscription with the default settings, and without an endpoint or owner. */
function blankSubscription(given: SubscriptionSettings, { clusterId, nowMicros }: Creation): Subscription {
  if (given.streams === undefined) throw missing("streams", given);
  return {
    name: given.name,
    id: nowMicros,
    generation: 0,
    pull: false,
    clusterId,
    streams: given.streams,
    fromMicros: given.fromMicros ?? nowMicros,
    owner: { name: "", roles: [], isAdministrator: false },
    sealed: noSecret,
    origin: "",
    headerNames: [],
    previousSecretUntilMicros: 0,
    batch: 1,
    concurrency: 16,
    timeoutMs: 30_000,
    ordersStream: given.ordersStream ?? false,
    events: given.events ?? "records",
    deadLetterStream: "",
    deliveriesMax: 30,
    countUnavailable: false,
    pauseReason: "",
    replayed: undefined,
    deleted: 0,
    uncountedLosses: 0,
    moveFailure: "",
    lastError: undefined,
  };
}

/** An editor that only replaces a token in the query has not chosen the recipient. */
function targetOf(url: string): string {
  const { origin, pathname } = new URL(url);
  return origin + pathname.replace(/\/$/, "");
}

function bytesOf(headers: PushTarget["headers"]): Uint8Array {
  return Buffer.from(headers.map(({ name, value }) => `${name}: ${value}`).join("\n"));
}

function isSame(one: Uint8Array, other: Uint8Array): boolean {
  return one.length === other.length && timingSafeEqual(one, other);
}

function missing(field: string, { name }: SubscriptionSettings): TailraceError {
  const why = `it is missing, and there is no subscription "${name}" to change`;
  return invalidField(field, why, "Give the streams and the URL to create it, or the streams and pull");
}

function immutable(field: string, { name }: Subscription, fact: string): TailraceError {
  const why = `subscription "${name}" ${fact}, which can't be changed`;
  return invalidField(field, why, "Create a subscription with another name, or delete this one first");
}

export const keyLostHint = "Add the old key to the file of --push-key, or set the subscription again with its URL";

function keyLost({ name }: Subscription): TailraceError {
  const why = "its secrets were sealed with a push key that the sending node doesn't have";
  return new TailraceError("cluster_refused", { what: `Cannot change subscription "${name}"`, why, todo: keyLostHint });
}
