/**
 * The middle of the pipeline: enforces what an operation declares, its permission and where it runs.
 * @module
 */

import type { DescMethod, Message } from "@bufbuild/protobuf";
import { anonymous } from "../../access/subject.ts";
import { assert, present } from "../../base/assert.ts";
import { atField } from "../../model/errors.ts";
import { checkStreamName } from "../../model/stream-name.ts";
import { forwarded } from "../../routing/served-stream.ts";
import type { Stream } from "../../stream/types.ts";
import { optionalPosition } from "../../wire/position.ts";
import { noCredential } from "./auth/caller-errors.ts";
import type { Call } from "./call/call.ts";
import { type ApiContext, openCluster, openStreams } from "./context.ts";
import type { Needs, Operation } from "./operation.ts";
import { shownError } from "./shown-error.ts";
import { withStream } from "./stream-by-name.ts";
import { runOnSubscription, type SubscriptionRequest } from "./subscription-run.ts";

/** The declarations of an operation, without the types that tie them to its messages. */
type Declared = Operation<unknown, unknown> & { readonly method?: DescMethod };
type NeedsOf<Of> = Extract<Declared["needs"], { of: Of }>;
type Fields = Record<string, unknown>;

/**
 * Runs an operation if the caller may. The call keeps its permissions, so that it is authorized again after each wait.
 * @throws {TailraceError}
 */
export function runAuthorized<I, O>(api: ApiContext, operation: Operation<I, O>, input: I, call: Call): O | Promise<O> {
  // The types of `Definition` guarantee that the fields that `needs` names exist.
  return runDeclared(api, operation as Declared, input, call) as O | Promise<O>;
}

function runDeclared(api: ApiContext, operation: Declared, input: unknown, call: Call): unknown {
  const needs: Needs<unknown, unknown> = operation.needs;
  switch (needs.of) {
    case "request":
      return runOnStreams(api, operation, needs, input, call);
    case "response":
      return runFiltered(api, operation, needs, input, call);
    case "subscription": {
      assert(operation.at === "sender", "only the sender knows the streams of a subscription");
      const method = present(operation.method, "only an RPC can be forwarded");
      return runOnSubscription(api, { ...operation, method }, needs, input as SubscriptionRequest, call);
    }
    case "cluster":
      if (operation.isStream) {
        return api.openCalls.follow(call, needs.operation).then(() => runHere(api, operation, input, call));
      }
      api.permissions.require(call, needs.operation);
      return runHere(api, operation, input, call);
    case "caller":
      // Anonymous callers own nothing, whatever the policy says.
      if (call.caller?.subject.name === anonymous.name) throw noCredential(api.permissions.checkedCredentials);
      return runHere(api, operation, input, call);
    case "parts":
    case "admission":
    case "identity":
    case "address":
    case "nothing":
      return runHere(api, operation, input, call);
  }
}

function runHere(api: ApiContext, operation: Declared, input: unknown, call: Call): unknown {
  assert(operation.at === undefined, "an operation runs at a leader only if its request names one stream");
  return operation.run(api, input, call);
}

function runOnStreams(api: ApiContext, operation: Declared, needs: NeedsOf<"request">, input: unknown, call: Call) {
  if (needs.field.includes("."))
    return followEach(api, needs, input, call).then(() => runHere(api, operation, input, call));
  if (operation.method?.methodKind === "bidi_streaming") {
    const check = (first: unknown) => api.openCalls.follow(call, needs.operation, streamIn(first, needs, call));
    return runHere(api, operation, checkingFirst(input as AsyncIterable<() => unknown>, check), call);
  }
  const name = streamIn(input, needs, call);
  if (operation.isStream || needs.waits?.(input)) {
    return api.openCalls.follow(call, needs.operation, name).then(() => runGated(api, operation, name, input, call));
  }
  api.permissions.require(call, needs.operation, name, needs.verb);
  if (needs.also !== undefined) requireOthers(api, needs.also, input, call);
  const denial = needs.settings && api.permissions.whyNotSettings(call, name, needs.settings(input));
  if (denial !== undefined) throw denial;
  return operation.isChange
    ? runChange(api, operation, name, input, call)
    : runGated(api, operation, name, input, call);
}

function requireOthers(api: ApiContext, also: NonNullable<NeedsOf<"request">["also"]>, request: unknown, call: Call) {
  for (const { operation, field } of also) {
    const name = (request as Fields)[field] as string;
    checkStreamName(name, field);
    // The audit log records a second stream as the call's target.
    if (name !== call.stream) call.target = name;
    api.permissions.require(call, operation, name);
  }
}

/** The valid name in a field of the request. It becomes the call's stream. */
function streamIn(request: unknown, { field, checkName = checkStreamName }: NeedsOf<"request">, call: Call): string {
  const name = (request as Fields)[field] as string;
  checkName(name, field);
  call.stream = name;
  return name;
}

/** Follows the permission for each stream that a list in the request names. */
async function followEach(api: ApiContext, needs: NeedsOf<"request">, request: unknown, call: Call): Promise<void> {
  const [list = "", key = ""] = needs.field.split(".");
  for (const [at, item] of ((request as Fields)[list] as readonly Fields[]).entries()) {
    const field = `${list}[${at}].${key}`;
    const name = item[key] as string;
    checkStreamName(name, field);
    if (at > 0) await call.turn();
    await api.openCalls.follow(call, needs.operation, name).catch((error) => Promise.reject(atField(error, field)));
  }
}

/**
 * Passes requests on, the first one only after `check`. The first request names the stream of the whole call. This is
 * not a generator, because a generator that throws would close the client's stream before the error is sent.
 */
function checkingFirst<T>(
  requests: AsyncIterable<() => T>,
  check: (first: T) => Promise<void>,
): AsyncIterable<() => T> {
  const iterator = requests[Symbol.asyncIterator]();
  // A function that is created in `first` would retain the first request.
  const later = () => iterator.next();
  const first = async (): Promise<IteratorResult<() => T>> => {
    const result = await iterator.next();
    if (result.done === true) return result;
    const request = result.value();
    await check(request);
    next = later;
    return { done: false, value: () => request };
  };
  let next = first;
  return { [Symbol.asyncIterator]: () => ({ next: () => next() }) };
}

async function runChange(api: ApiContext, operation: Declared, name: string, request: unknown, call: Call) {
  try {
    return await runGated(api, operation, name, request, call);
  } catch (error) {
    throw shownError(api, call, error);
  }
}

function runGated(api: ApiContext, operation: Declared, name: string, request: unknown, call: Call): unknown {
  const features = operation.needs.of === "request" ? operation.needs.features?.(request) : undefined;
  if (features === undefined || features.length === 0) return runRouted(api, operation, name, request, call);
  const gate = openCluster(api).features;
  const checks = features.map((feature) => gate.check([feature], `Cannot use the feature "${feature}" on "${name}"`));
  return call.race(Promise.all(checks)).then(() => runRouted(api, operation, name, request, call));
}

function runRouted(api: ApiContext, operation: Declared, name: string, request: unknown, call: Call): unknown {
  if (operation.at === undefined) return operation.run(api, request, call);
  assert(operation.at === "leader", "only an operation on a subscription runs at the sender");
  const { verb, repeats, confirms, replaces, attempts } = operation;
  const message = request as Message & { readonly streamId?: bigint };
  const streamId = optionalPosition(message.streamId, "stream_id");
  operation.check(request);
  const here = async (stream: Stream) => {
    if (replaces !== undefined) openStreams(api).stamps.replace(call.stamp, stream, `${name} ${replaces}`);
    if (attempts === undefined) return await operation.run(stream, request);
    const [{ stamps }, subject] = [openStreams(api), `${name} ${attempts}`];
    stamps.check(call.stamp, stream, subject);
    return await operation.run(stream, request).catch((error: unknown) => {
      stamps.changed(subject);
      throw error;
    });
  };
  const there = forwarded(present(operation.method, "only an RPC can be forwarded"), message);
  return withStream(api, { name, streamId }, call, async (stream) => {
    const response = await call.race(stream.atLeader<unknown>({ verb, here, there, repeats }));
    // If this wait fails, the change has still been made.
    if (confirms) await call.race(stream.confirm()).catch(() => {});
    if (operation.withoutView === undefined || api.permissions.allows(call, "view", name)) return response;
    return operation.withoutView(response, request);
  });
}

/**
 * Runs an operation that lists streams. It filters its pages itself, so that hidden streams don't affect their length.
 * The final filter here applies the permissions that the caller has after all waits.
 */
async function runFiltered(
  api: ApiContext,
  operation: Declared,
  needs: NeedsOf<"response">,
  input: unknown,
  call: Call,
) {
  const { permissions, openCalls } = api;
  const [list = "", key = ""] = needs.field.split(".");
  const filtered = (response: Fields) => {
    const items = response[list] as readonly Fields[];
    return {
      ...response,
      [list]: items.filter((item) => permissions.allows(call, needs.operation, item[key] as string)),
    };
  };
  permissions.requireCurrent();
  if (!operation.isStream) {
    const response = await runHere(api, operation, input, call);
    call.authorize();
    return filtered(response as Fields);
  }
  await openCalls.followCaller(call);
  const responses = (await runHere(api, operation, input, call)) as AsyncIterable<Fields>;
  return (async function* () {
    for await (const response of responses) yield filtered(response);
  })();
}
