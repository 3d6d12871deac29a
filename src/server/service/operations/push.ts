/**
 * The operations of PushService.
 * @module
 */
import { create } from "@bufbuild/protobuf";
import { present } from "../../../base/assert.ts";
import { invalidField, TailraceError } from "../../../model/errors.ts";
import { withSecret } from "../../../push/changes.ts";
import { formatSecret, parseSecret } from "../../../push/secrets.ts";
import { pausedByCaller } from "../../../push/status.ts";
import type { Subscription } from "../../../push/subscriptions.ts";
import { describeAtLeader } from "../../../routing/describe.ts";
import { itself } from "../../../routing/peers.ts";
import {
  type ListSubscriptionsRequest,
  type ListSubscriptionsResponse,
  PushService,
  type ReplaySubscriptionRequest,
  type RotateSecretRequest,
  type RotateSecretResponse,
  type Subscription as SubscriptionMessage,
} from "../../../wire/gen/tailrace/v1/push_pb.ts";
import { toPosition } from "../../../wire/position.ts";
import type { Call } from "../call/call.ts";
import { type ApiContext, openCluster, openStreams } from "../context.ts";
import { operationsOf } from "../operation.ts";
import { atSender, findSendersLog, shownTo, type Target } from "../subscription-run.ts";
import {
  changeContext,
  pastMicros,
  prepareSubscription,
  requireOnDeadLetters,
  setSubscription,
  settingsOf,
} from "./set-subscription.ts";
import { pageSizeOf } from "./streams.ts";

const { method } = PushService;
const at = "sender";
/** A change exports records, or responds with the subscription's progress, so it needs `read` too. */
const needs = { of: "subscription", operation: "configure", also: [{ operation: "read" }] } as const;

export const pushService = operationsOf(PushService, {
  setSubscription: {
    needs,
    rest: {
      method: "PUT",
      path: "/v1/subscriptions/{name}",
      summary: "Create a subscription, or change the settings that are in the body",
      result: "The subscription, and its secret if this request has generated one",
      query: {},
      body: "request",
    },
    at,
    verb: "set",
    repeats: false,
    check: settingsOf,
    prepare: prepareSubscription,
    run: setSubscription,
  },
  getSubscription: {
    needs: { of: "subscription", operation: "read" },
    rest: {
      method: "GET",
      path: "/v1/subscriptions/{name}",
      summary: "Describe a subscription and its progress",
      result: "The subscription",
      query: {},
    },
    at,
    verb: "show",
    repeats: true,
    run: (_api, _request, _call, { status }) => create(method.getSubscription.output, { subscription: status() }),
  },
  listSubscriptions: {
    needs: { of: "response", operation: "read", field: "subscriptions.streams" },
    rest: {
      method: "GET",
      path: "/v1/subscriptions",
      summary: "List subscriptions in the order of their names",
      result: "A page of subscriptions",
      query: {
        page_size: { field: "pageSize", description: "Maximum size of the page: 100 by default, at most 1000" },
        page_token: { field: "pageToken", description: "nextPageToken of the previous page" },
      },
    },
    run: listSubscriptions,
  },
  pauseSubscription: {
    needs,
    rest: {
      method: "POST",
      path: "/v1/subscriptions/{name}/pause",
      summary: "Stop the deliveries, and keep the position",
      result: "The paused subscription",
      query: {},
    },
    at,
    verb: "pause",
    repeats: true,
    async run(_api, _request, _call, target) {
      const subscription = await update(target, (known) => ({ ...known, pauseReason: pausedByCaller }));
      return create(method.pauseSubscription.output, { subscription });
    },
  },
  resumeSubscription: {
    needs,
    rest: {
      method: "POST",
      path: "/v1/subscriptions/{name}/resume",
      summary: "End a pause and any backoff",
      result: "The resumed subscription",
      query: {},
    },
    at,
    verb: "resume",
    repeats: true,
    async run(api, _request, _call, target) {
      const { clusterId } = api.push;
      const subscription = await update(target, (known) => ({ ...known, pauseReason: "", clusterId }), true);
      return create(method.resumeSubscription.output, { subscription });
    },
  },
  rotateSecret: {
    needs,
    rest: {
      method: "POST",
      path: "/v1/subscriptions/{name}/rotate",
      summary: "Replace the signing secret. The previous one signs too, for a day",
      result: "The subscription, and its secret if this request has generated one",
      query: {},
      body: "request",
    },
    at,
    verb: "rotate the secret of",
    repeats: false,
    run: rotateSecret,
  },
  replaySubscription: {
    needs,
    rest: {
      method: "POST",
      path: "/v1/subscriptions/{name}/replay",
      summary: "Send the records since a time again, or the dead letters",
      result: "The replay has begun",
      query: {},
      body: "request",
    },
    at,
    verb: "replay",
    repeats: false,
    check({ from, deadLetters }) {
      if ((from !== undefined) !== deadLetters) return;
      throw invalidField("from", "a replay needs either a time or dead_letters", "Give exactly one of them");
    },
    async run(api, request, call, target) {
      const subscription = await update(target, await replay(api, request, call, target), true);
      return create(method.replaySubscription.output, { subscription });
    },
  },
  deleteSubscription: {
    needs,
    rest: {
      method: "DELETE",
      path: "/v1/subscriptions/{name}",
      summary: "Delete a subscription and its progress",
      result: "There is no such subscription any more",
      query: {},
    },
    at,
    verb: "delete",
    repeats: true,
    ifMissing: create(method.deleteSubscription.output),
    async run(_api, _request, _call, target) {
      await target.change(() => undefined);
      return create(method.deleteSubscription.output, { deleted: true });
    },
  },
});

async function listSubscriptions(
  api: ApiContext,
  request: ListSubscriptionsRequest,
  call: Call,
): Promise<ListSubscriptionsResponse> {
  const { output } = method.listSubscriptions;
  const limit = pageSizeOf(request);
  const log = await findSendersLog(api, call);
  const enabled = api.push.access !== undefined;
  if (log === undefined) return create(output, { enabled });
  const response = await atSender(
    api,
    log,
    call,
    { method: method.listSubscriptions, request, repeats: true },
    async (sender) => {
      const isShown = (name: string) => api.permissions.allows(call, "read", sender.find(name)?.streams ?? "");
      const names = sender.names.filter((name) => name > request.pageToken && isShown(name));
      const page = names.slice(0, limit);
      const subscriptions = page.flatMap((name) => shownTo(api, call, sender.report(name)?.status) ?? []);
      return create(output, { subscriptions, nextPageToken: names.length > limit ? (page.at(-1) ?? "") : "" });
    },
  );
  return { ...response, enabled };
}

async function rotateSecret(
  api: ApiContext,
  request: RotateSecretRequest,
  call: Call,
  target: Target,
): Promise<RotateSecretResponse> {
  const what = `Cannot rotate the secret of subscription "${request.name}"`;
  if (target.known?.pull) {
    throw invalidField("name", `workers pull from "${request.name}", so it has no secret`, "Name a webhook");
  }
  if (call.caller?.subject.creator !== undefined) {
    const why =
      "an access token can't choose or learn a secret, with which it could sign requests after it has expired";
    throw new TailraceError("denied", { what, why, todo: "Use a certificate or a JWT" });
  }
  const context = changeContext(api, what);
  const isGiven = request.secret !== "";
  const secret = isGiven ? parseSecret(request.secret) : context.freshSecret;
  await call.race(openCluster(api).features.nodes.checkPushKey(context.keys.fingerprints[0], what));
  const subscription = await update(target, (known) => withSecret(known, secret, context));
  return create(method.rotateSecret.output, { subscription, secret: isGiven ? "" : formatSecret(secret) });
}

/** Resolves with the change that begins a replay. */
async function replay(
  api: ApiContext,
  { from }: ReplaySubscriptionRequest,
  call: Call,
  target: Target,
): Promise<(known: Subscription) => Subscription> {
  if (from !== undefined) {
    const fromMicros = pastMicros(api, from);
    return (known) => ({ ...known, generation: known.generation + 1, fromMicros });
  }
  const name = target.known?.deadLetterStream ?? "";
  const noStream = (why: string) => invalidField("dead_letters", why, "Replay from a time instead");
  if (name === "") throw noStream("the subscription has no dead-letter stream");
  requireOnDeadLetters(api, call, "read", name, "Cannot replay the dead letters");
  const stream = await call.race(openStreams(api).find(name, undefined, itself));
  const { highWatermark } = await call.race(describeAtLeader(stream));
  const replayed = { streamId: stream.id, endOffset: toPosition(highWatermark, "high_watermark") };
  return (known) => {
    if (known.deadLetterStream !== name) throw noStream("the dead-letter stream was changed meanwhile");
    return { ...known, replayed };
  };
}

/** Changes an existing subscription, and resolves with its status. @param retries Ends its backoff. */
async function update(
  target: Target,
  change: (known: Subscription) => Subscription,
  retries = false,
): Promise<SubscriptionMessage | undefined> {
  await target.change((known) => change(present(known, "the target exists")), { retries });
  return target.status();
}
