/**
 * Authorizes and routes an operation on a subscription. Only the sending node knows the subscription's streams, so it
 * checks the permission, and checks it again in the transaction of each change.
 * @module
 */

import type { DescMethod, Message } from "@bufbuild/protobuf";
import type { StreamOperation } from "../../access/operations.ts";
import { type ErrorWords, invalidField, TailraceError } from "../../model/errors.ts";
import { consumersName } from "../../model/stream-name.ts";
import { withoutTokenSecrets } from "../../model/token-secrets.ts";
import { moveFailed } from "../../push/courier.ts";
import type { Sender } from "../../push/sender.ts";
import type { Subscription } from "../../push/subscriptions.ts";
import { type ForwardedRequest, forwardedUnchanged, type ServedStream } from "../../routing/served-stream.ts";
import type { Stream } from "../../stream/types.ts";
import type { Subscription as SubscriptionMessage } from "../../wire/gen/tailrace/v1/push_pb.ts";
import type { Call } from "./call/call.ts";
import { type ApiContext, openCluster, openStreams } from "./context.ts";

/** A permission on every stream that the subscription's pattern can match. */
export interface SubscriptionNeeds {
  readonly of: "subscription";
  readonly operation: StreamOperation;
  readonly also?: readonly { readonly operation: StreamOperation }[];
}

/** Runs on the leader of `_consumers`. The request is forwarded if that is another node. */
export interface RunsAtSender<I, O> {
  readonly at: "sender";
  /** Completes `Cannot ... subscription "NAME"` in errors. */
  readonly verb: string;
  /** Whether the request is idempotent, so that it can be retried after an unknown outcome. */
  readonly repeats: boolean;
  /** Validates the request before it is routed. */
  check?(request: I): void;
  /**
   * Makes the operation one that can create the subscription, if the request has `streams`.
   * Runs on the node that was called, once the caller is authorized for them.
   */
  prepare?(api: ApiContext, request: I, call: Call): Promise<void>;
  /** The response if there is no such subscription. By default the call fails. */
  readonly ifMissing?: O;
  run(api: ApiContext, request: I, call: Call, target: Target): O | Promise<O>;
}

/** The subscription that an authorized request names. */
export interface Target {
  /** Undefined only for an operation with `prepare`. */
  readonly known: Subscription | undefined;
  /** Undefined once it is deleted. */
  status(): SubscriptionMessage | undefined;
  change(change: Parameters<Sender["change"]>[1], options?: Parameters<Sender["change"]>[2]): Promise<void>;
}

const nameMaxLength = 255;
const hiddenReason = "The dead-letter stream can't be used. Ask a caller who may view that stream for the cause";

export type SubscriptionRequest = Message & { readonly name: string; readonly streams?: string };

export async function runOnSubscription(
  api: ApiContext,
  operation: RunsAtSender<unknown, unknown> & { readonly method: DescMethod; readonly isChange?: boolean },
  needs: SubscriptionNeeds,
  request: SubscriptionRequest,
  call: Call,
): Promise<unknown> {
  const { name, streams = "" } = request;
  const what = `Cannot ${operation.verb} subscription ${JSON.stringify(name.slice(0, nameMaxLength))}`;
  const operations = [needs, ...(needs.also ?? [])].map((each) => each.operation);
  const mayCreate = operation.prepare !== undefined && streams !== "";
  const permit = (pattern: string, checked = operations) => {
    call.authorize();
    for (const needed of checked) {
      const denial = api.permissions.whyNot(call, needed, pattern);
      if (denial === undefined) continue;
      const { reason, why, todo } = denial;
      if (reason !== "denied") throw new TailraceError(reason, { what, why, todo }, denial.facts);
      // The denial's own words would reveal the pattern, which only a caller who gave it may learn.
      if (pattern === streams) throw new TailraceError(reason, { what: `${what} of "${streams}"`, why, todo });
      throw new TailraceError(reason, mayCreate && checked === operations ? nameTaken(what) : { what, why, todo });
    }
  };
  const missing = () => operation.ifMissing ?? Promise.reject(subscriptionNotFound(what));
  api.permissions.requireCurrent();
  // A caller without the permissions on any stream doesn't learn which subscriptions exist.
  const rights = api.permissions.rightsOf(call);
  const lacking = operations.filter((needed) => !rights.has(needed));
  if (lacking.length > 0) permit("*", lacking);
  checkSubscriptionName(name);
  call.target = name;
  operation.check?.(request);
  if (mayCreate) permit(streams);
  if (mayCreate && call.routing !== "forwarded") await operation.prepare?.(api, request, call);
  const log = mayCreate ? await call.race(openStreams(api).cursors(call)) : await findSendersLog(api, call);
  if (log === undefined) return await missing();
  return await atSender(api, log, call, { ...operation, request }, async (sender, consumers) => {
    const known = sender.find(name);
    if (known === undefined && !mayCreate) return await missing();
    permit(known?.streams ?? streams);
    const change: Target["change"] = (apply, options) =>
      sender.change(
        name,
        (latest) => {
          if (latest === undefined && !mayCreate && operation.ifMissing === undefined) throw subscriptionNotFound(what);
          if (latest !== undefined || mayCreate) permit(latest?.streams ?? streams);
          openStreams(api).stamps.replace(call.stamp, consumers, `subscription ${name}`);
          return apply(latest);
        },
        options,
      );
    return await operation.run(api, request, call, {
      known,
      status: () => shownTo(api, call, sender.report(name)?.status),
      change,
    });
  });
}

/** The stream `_consumers`. Undefined if no subscription has used the feature: its leader may then be an older node. */
export async function findSendersLog(
  api: ApiContext,
  call: Call,
  feature: "push" | "pull" = "push",
): Promise<ServedStream | undefined> {
  const streams = openStreams(api);
  const { features } = openCluster(api);
  if (!features.isUsed(feature)) await call.race(streams.caughtUp(call));
  if (!features.isUsed(feature)) return undefined;
  try {
    return await call.race(streams.find(consumersName, undefined, call));
  } catch (error) {
    if (error instanceof TailraceError && error.reason === "stream_not_found") return undefined;
    throw error;
  }
}

interface SenderRequest {
  readonly method: DescMethod;
  readonly request: Message;
  readonly repeats: boolean;
  readonly isChange?: boolean;
}

/** Serves an RPC on the sending node. */
export function atSender<O>(
  api: ApiContext,
  log: ServedStream,
  call: Call,
  { method, request, repeats, isChange = false }: SenderRequest,
  serve: (sender: Sender, consumers: Stream) => Promise<O>,
): Promise<O> {
  const there = forwardedUnchanged(method, request) as ForwardedRequest<O>;
  const here = async (consumers: Stream) => await serve(await api.push.sender(), consumers);
  const verb = "access the subscriptions in stream";
  return call.race(log.atLeader({ verb, here, there, repeats, isRead: repeats, isChange }));
}

/** Removes the name and the state of a dead-letter stream that the caller could not find out about directly. */
export function shownTo(
  { permissions }: ApiContext,
  call: Call,
  status: SubscriptionMessage | undefined,
): SubscriptionMessage | undefined {
  if (status === undefined) return undefined;
  const isHidden = (name: string) =>
    name !== "" && !permissions.allows(call, "view", name) && !permissions.allows(call, "append", name);
  const { deadLetterStream, lastError, reason } = status;
  const shown = { ...status };
  // The last error may come from the replay of an earlier dead-letter stream.
  if (lastError && isHidden(lastError.stream)) shown.lastError = { ...lastError, stream: "", offset: 0n };
  // The cause may quote the settings of the dead-letter stream.
  if (reason.startsWith(moveFailed) && !permissions.allows(call, "view", deadLetterStream)) {
    shown.reason = `${moveFailed}. Ask an administrator of the cluster to check the dead-letter stream`;
  }
  if (!isHidden(deadLetterStream)) return shown;
  if (reason.includes(`"${deadLetterStream}"`)) shown.reason = hiddenReason;
  return { ...shown, deadLetterStream: "", deadLetterStreamHidden: true };
}

/** Names appear in paths, metrics and logs. */
export function checkSubscriptionName(name: string, field = "name"): void {
  if (withoutTokenSecrets(name) !== name)
    throw invalidField(field, "it is a secret, not a name", "Choose another name");
  if (name.length <= nameMaxLength && /^[a-zA-Z0-9._-]+$/.test(name) && !/^\.\.?$/.test(name)) return;
  const why = name === "" ? "the subscription's name is empty" : "it is not a valid subscription name";
  throw invalidField(field, why, `Use 1 to ${nameMaxLength} characters from a-z A-Z 0-9 . _ -`);
}

function nameTaken(what: string): ErrorWords {
  const why = "the name belongs to a subscription of other streams, which the caller may not change";
  return { what, why, todo: "Choose another name: all callers share the names of subscriptions" };
}

function subscriptionNotFound(what: string): TailraceError {
  const todo = "Check the name. To create it, give the streams and the URL";
  return new TailraceError("subscription_not_found", { what, why: "there is none of this name", todo });
}
