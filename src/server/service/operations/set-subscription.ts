/**
 * The operation SetSubscription.
 * @module
 */
import { create } from "@bufbuild/protobuf";
import type { Timestamp } from "@bufbuild/protobuf/wkt";
import { present } from "../../../base/assert.ts";
import { clockToleranceMicros } from "../../../base/clock-tolerance.ts";
import { sleep } from "../../../base/sleep.ts";
import { invalidField, TailraceError } from "../../../model/errors.ts";
import { checkStreamName, isSystemName } from "../../../model/stream-name.ts";
import { checkStreamPattern } from "../../../model/stream-pattern.ts";
import {
  type ChangeContext,
  type SetResult,
  type SubscriptionSettings,
  withPullSettings,
  withSettings,
} from "../../../push/changes.ts";
import { checkHeaders } from "../../../push/outbound/headers.ts";
import { denialOf } from "../../../push/owners.ts";
import type { PushHost } from "../../../push/push.ts";
import { formatSecret, newSecret, parseSecret } from "../../../push/secrets.ts";
import type { Subscription } from "../../../push/subscriptions.ts";
import { appendTimeSpreadMicros } from "../../../stream/agreed-clock.ts";
import { systemStream } from "../../../stream/stream-errors.ts";
import type { GatedFeature } from "../../../wire/features.ts";
import {
  PushEvents,
  PushOrder,
  type SetSubscriptionRequest,
  type SetSubscriptionResponse,
  SetSubscriptionResponseSchema,
} from "../../../wire/gen/tailrace/v1/push_pb.ts";
import { pushEventsName } from "../../../wire/push-events.ts";
import { toMicros } from "../../../wire/timestamp.ts";
import { asOwner, takeOverHint } from "../auth/push-owners.ts";
import type { Call } from "../call/call.ts";
import { type ApiContext, openCluster } from "../context.ts";
import type { Target } from "../subscription-run.ts";
import { ownerOf } from "./consumer-requests.ts";
import { checkDeadLetterStream } from "./dead-letter-routes.ts";

const ranges = {
  batch: { field: "batch", min: 1, max: 1_000 },
  concurrency: { field: "concurrency", min: 1, max: 256 },
  timeoutMs: { field: "timeout_ms", min: 1_000, max: 900_000 },
  deliveriesMax: { field: "deliveries_max", min: 1, max: 1_000 },
} as const;

/** Validates a request. @throws {TailraceError} `invalid_field` */
export function settingsOf(request: SetSubscriptionRequest): SubscriptionSettings {
  const { name, streams, url, secret, order, from, batch, concurrency, timeoutMs, deadLetterStream, deliveriesMax } =
    request;
  for (const [key, { field, min, max }] of Object.entries(ranges)) {
    const value = request[key as keyof typeof ranges] ?? min;
    if (value < min || value > max) throw invalidField(field, `${value} is out of range`, `Use ${min} to ${max}`);
  }
  if (streams !== "") checkStreamPattern(streams, "streams");
  if (isSystemName(streams))
    throw invalidField("streams", "system streams can't be pushed", "Use a stream of your own");
  if (deadLetterStream) checkStreamName(deadLetterStream, "dead_letter_stream");
  if (deadLetterStream && isSystemName(deadLetterStream))
    throw systemStream(deadLetterStream, "dead_letter_stream", "appended to");
  if (order !== PushOrder.UNSPECIFIED && order !== PushOrder.KEY && order !== PushOrder.STREAM) {
    throw invalidField("order", `${order} is not a known order`, "Use PUSH_ORDER_KEY or PUSH_ORDER_STREAM");
  }
  const events = pushEventsName(request.events);
  if (events === undefined && request.events !== PushEvents.UNSPECIFIED) {
    const hint = "Use PUSH_EVENTS_RECORDS, PUSH_EVENTS_CLOSES or PUSH_EVENTS_BOTH";
    throw invalidField("events", `${request.events} is not a known value`, hint);
  }
  checkHeaders(request.headers?.headers ?? []);
  return {
    name,
    streams: streams === "" ? undefined : streams,
    url: url === "" ? undefined : url,
    headers: request.headers?.headers,
    secret: secret === "" ? undefined : parseSecret(secret),
    fromMicros: from && Math.max(toMicros(from, "from"), 0),
    batch,
    concurrency,
    timeoutMs,
    events,
    ordersStream: order === PushOrder.UNSPECIFIED ? undefined : order === PushOrder.STREAM,
    deadLetterStream,
    deliveriesMax,
    countUnavailable: request.countUnavailable,
    pull: request.pull,
    takesOver: request.takeOver,
  };
}

/** Keeps the request from an older leader, and from a cluster in which push is off. */
export async function prepareSubscription(api: ApiContext, request: SetSubscriptionRequest, call: Call): Promise<void> {
  const what = `Cannot set subscription "${request.name}"`;
  // Without a URL, only the leader can tell whether the request is about a webhook.
  if (request.url !== "" && !request.pull) {
    asOwner(call.caller, what);
    accessOf(api, what);
  }
  await call.race(openCluster(api).features.check(featuresFor(request), what));
}

function featuresFor({ events, countUnavailable, pull }: SetSubscriptionRequest): GatedFeature[] {
  const features: GatedFeature[] = ["push"];
  if (events === PushEvents.CLOSES || events === PushEvents.BOTH) features.push("push_closes");
  if (countUnavailable) features.push("push_counts");
  if (pull) features.push("pull");
  return features;
}

export async function setSubscription(
  api: ApiContext,
  request: SetSubscriptionRequest,
  call: Call,
  target: Target,
): Promise<SetSubscriptionResponse> {
  const given = settingsOf(request);
  const what = `Cannot set subscription "${given.name}"`;
  const cluster = openCluster(api);
  const isPull = given.pull || target.known?.pull === true;
  const ownerFor = (known: Subscription | undefined) =>
    asOwner(
      call.caller,
      what,
      !isPull || given.takesOver || Boolean(given.deadLetterStream || known?.deadLetterStream),
    );
  ownerFor(target.known);
  const access = isPull ? undefined : accessOf(api, what);
  const newContext = () => access && changeContext(api, what);
  if (request.from !== undefined) pastMicros(api, request.from);
  const apply = (known: Subscription | undefined, context: ChangeContext | undefined): SetResult => {
    const result = context
      ? withSettings(known, given, ownerFor(known), context)
      : withPullSettings(known, given, ownerFor(known), {
          clusterId: api.push.clusterId,
          nowMicros: api.push.nextMicros(),
        });
    const { streams, deadLetterStream, owner } = result.subscription;
    if (deadLetterStream !== "") requireOnDeadLetters(api, call, "append", deadLetterStream, what);
    // The change would outlast its author's permissions. An administrator could grant itself any of them anyway.
    if (result.redirectsForOther && !api.permissions.allows(call, "administer")) {
      const why = `only its owner "${owner.name}" or an administrator may change its endpoint, headers or dead-letter stream`;
      throw new TailraceError("denied", { what, why, todo: `Ask the owner, or ${takeOverHint}` });
    }
    // A change that needs no new permission of the owner also works while the subscription is blocked.
    if (!result.isOwnerSet && (deadLetterStream === "" || deadLetterStream === known?.deadLetterStream)) return result;
    const denial = denialOf(api.push.owners, result.subscription, streams);
    if (denial !== undefined) throw new TailraceError("denied", { ...denial, what: `${what}. ${denial.what}` });
    return result;
  };
  if (access && given.url !== undefined) await call.race(access.outbound.check(given.url));
  // A dry run, so that a request that will fail doesn't record the feature.
  apply(target.known, newContext());
  if (given.deadLetterStream) await checkDeadLetterStream(api, given.deadLetterStream, call);
  if (access) await call.race(cluster.features.nodes.checkPushKey(access.keys.fingerprints[0], what));
  await call.race(cluster.features.use(featuresFor(request), what));

  const context = newContext();
  let last: SetResult | undefined;
  const share = ownerOf(api, call) === undefined ? undefined : api.limits;
  await target.change(
    (known) => {
      last = apply(known, context);
      return last.subscription;
    },
    // Workers may set their subscription at each start, which must not end the delays that they have chosen.
    { retries: !isPull, share, isShown: (streams) => api.permissions.allows(call, "read", streams) },
  );
  const { isCreated, usesFreshSecret, areHeadersDropped } = present(last, "the change has run");
  // The response promises that later appends are delivered. So it waits until no node can stamp one before the start.
  if (isCreated && given.fromMicros === undefined)
    await sleep(api.clock, 2 + (cluster.peers ? appendTimeSpreadMicros / 1000 : 0));
  return create(SetSubscriptionResponseSchema, {
    subscription: target.status(),
    created: isCreated,
    secret: context && usesFreshSecret ? formatSecret(context.freshSecret) : "",
    headersDropped: areHeadersDropped,
  });
}

/** @throws {TailraceError} `cluster_refused`: this node has no push key. */
export function changeContext(api: ApiContext, what: string): ChangeContext {
  const { keys } = accessOf(api, what);
  return { keys, clusterId: api.push.clusterId, nowMicros: api.push.nextMicros(), freshSecret: newSecret(api.random) };
}

/** The time from which to deliver. @throws {TailraceError} `invalid_field` */
export function pastMicros(api: ApiContext, from: Timestamp): number {
  const micros = toMicros(from, "from");
  const nowMicros = api.agreedMicros();
  if (micros <= nowMicros + clockToleranceMicros) return Math.min(Math.max(micros, 0), nowMicros);
  throw invalidField(
    "from",
    "it is in the future",
    "Use a time that has passed. To send records later, append them with a delay",
  );
}

/** The error doesn't name the stream, because the caller may not have chosen it. */
export function requireOnDeadLetters(
  { permissions }: ApiContext,
  call: Call,
  operation: "read" | "append",
  stream: string,
  what: string,
): void {
  const denial = permissions.whyNot(call, operation, stream);
  if (denial === undefined) return;
  throw new TailraceError(denial.reason, { what, why: `${denial.why} on the dead-letter stream`, todo: denial.todo });
}

function accessOf(api: ApiContext, what: string): NonNullable<PushHost["access"]> {
  // A node that is starting has not opened its key yet.
  openCluster(api);
  const { access } = api.push;
  if (access !== undefined) return access;
  const todo = "Start all nodes with the same --push-key FILE. On your own machine, run: tailrace dev --push";
  throw new TailraceError("cluster_refused", {
    what,
    why: `push is off, because node "${api.push.nodeId}" has no push key`,
    todo,
  });
}
