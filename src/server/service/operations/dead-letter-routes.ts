/**
 * A group's dead-letter route copies records from one stream to another under the node's own identity. So it works only
 * while the caller that set it could still set it. The expiry of that caller's credential doesn't stop it.
 * @module
 */

import { create } from "@bufbuild/protobuf";
import { commonScope } from "../../../access/narrowing.ts";
import { streamOperations } from "../../../access/operations.ts";
import { anonymous, type Subject, storedSubject } from "../../../access/subject.ts";
import { sleep } from "../../../base/sleep.ts";
import { invalidField, TailraceError } from "../../../model/errors.ts";
import { holderOf } from "../../../model/holder.ts";
import { describeAtLeader } from "../../../routing/describe.ts";
import { itself } from "../../../routing/peers.ts";
import { forwardedUnchanged } from "../../../routing/served-stream.ts";
import type { RouteSetter, StoredConsumerGroup } from "../../../wire/consumer-group.ts";
import { type EndRoutesRequest, LeaseService } from "../../../wire/gen/tailrace/peer/v1/peer_pb.ts";
import type { SetGroupRequest } from "../../../wire/gen/tailrace/v1/consumer_pb.ts";
import { tokenPrefix } from "../auth/access-tokens.ts";
import type { Call } from "../call/call.ts";
import { type ApiContext, openCluster, openStreams } from "../context.ts";
import { atConsumersLeaderAsNode, atConsumersLeaderIfExists, type ConsumerRequest } from "./consumer-requests.ts";

const method = LeaseService.method.endRoutes;
const retryAfterMs = 1_000;
/** Limit on the attempts to record a revocation in the groups. */
const endAttemptsMax = 600;

/** @throws {TailraceError} The stream is missing or closed, or would close by itself. */
export async function checkDeadLetterStream(api: ApiContext, name: string, call: Call): Promise<void> {
  // The caller may append to the stream, but may lack `view`.
  const stream = await call.race(openStreams(api).find(name, undefined, itself));
  if (stream.settings.writerTimeoutS > 0) {
    const why = `"${name}" has a writer timeout, which would close it`;
    throw invalidField("dead_letter_stream", why, "Use a stream that was created without one");
  }
  const { closed } = await call.race(describeAtLeader(stream));
  if (!closed) return;
  throw invalidField("dead_letter_stream", `"${name}" is closed, and accepts no records`, "Use an open stream");
}

/** A route outlives its setter's membership of a team, so it can't rest on a claim. @throws {TailraceError} `denied` */
export function requireWithoutClaims(
  api: ApiContext,
  { caller }: Call,
  stream: string,
  deadLetterStream: string,
): void {
  if (caller === undefined) return;
  const { creator } = caller.subject;
  const { claims, ...holder } = creator ?? caller.subject;
  const subject = creator === undefined ? holder : { ...caller.subject, creator: holder };
  if (claims === undefined || mayRoute(api, subject, stream, deadLetterStream)) return;
  throw new TailraceError("denied", {
    what: `Cannot route dead letters from "${stream}" to "${deadLetterStream}"`,
    why: 'claims other than "sub" don\'t count for a route, which would outlive them',
    todo: "Set the route as a caller whose rules need no such claim",
  });
}

/**
 * The caller as the setter of a route. Undefined if the node allows everything.
 * @param streams The ends of the route. The rest of a scope is not stored, because it may be large.
 */
export function setterOf(
  { permissions }: ApiContext,
  { caller }: Call,
  streams: readonly string[],
): RouteSetter | undefined {
  if (caller === undefined) return permissions.hasPolicy ? { holder: anonymous } : undefined;
  const { subject, expiresAtMicros: expiresMicros } = caller;
  const { scope, claims: _, ...identity } = subject.creator ?? subject;
  const holder = scope
    ? { ...identity, scope: commonScope(scope, [{ operations: streamOperations, streams }]) }
    : identity;
  if (subject.creator === undefined) return { holder };
  const id = subject.name.slice(tokenPrefix.length);
  return { holder, token: { id, expiresMicros, isRevoked: false } };
}

/**
 * The caller who chose the dead-letter stream stays checked, so restating it lends the route nobody's rights. Only the
 * setter itself renews its credential that way. An access token may be in other hands than those of its creator.
 */
export function setterAfter(
  { deadLetterStream, setter }: StoredConsumerGroup,
  request: SetGroupRequest,
  caller: RouteSetter | undefined,
): RouteSetter | undefined {
  if (request.takeOver || request.deadLetterStream !== deadLetterStream || setter === undefined) return caller;
  const isSame = caller && holderOf(caller.holder) === holderOf(setter.holder) && !caller.token && !setter.token;
  return isSame ? caller : setter;
}

/** Whether a group's route must not move records now. A route without a known setter always works. */
export function isRouteStopped(api: ApiContext, { stream, deadLetterStream, setter }: StoredConsumerGroup): boolean {
  if (setter === undefined) return false;
  const { token } = setter;
  const holder = storedSubject(setter.holder);
  if (token !== undefined && (token.isRevoked || isMissing(api, token))) return true;
  // A token's own limits never change, and were checked when it set the route.
  const subject: Subject =
    token === undefined ? holder : { name: tokenPrefix + token.id, roles: [], isAdministrator: false, creator: holder };
  return api.openCalls.signers.whyNot(subject) !== undefined || !mayRoute(api, subject, stream, deadLetterStream);
}

function mayRoute({ permissions }: ApiContext, subject: Subject, stream: string, deadLetterStream: string): boolean {
  const caller = { subject, expiresAtMicros: Number.MAX_SAFE_INTEGER };
  return (
    permissions.allows({ caller }, "configure", stream) &&
    permissions.allows({ caller }, "read", stream) &&
    permissions.allows({ caller }, "append", deadLetterStream)
  );
}

/**
 * Whether a group's route would outlast the trust in its setter's key: an earlier release set it, or an access token
 * without signers did. False if the node allows everything, because setting the route again would record nothing.
 */
export function isSetterUnknown(
  api: ApiContext,
  { deadLetterStream, setter }: StoredConsumerGroup,
  call: Call,
): boolean {
  if (deadLetterStream === "" || (call.caller === undefined && !api.permissions.hasPolicy)) return false;
  return setter === undefined || (setter.holder.name !== anonymous.name && setter.holder.signers === undefined);
}

/** Whether this node's catalogue lacks a token that has not expired. */
export function isMissing(api: ApiContext, { id, expiresMicros }: NonNullable<RouteSetter["token"]>): boolean {
  return expiresMicros > api.clock.nowMicros() && openCluster(api).tokens.all?.has(id) !== true;
}

/**
 * Records a revocation in the routes that the token has set. The catalogue forgets revoked and expired tokens alike, so
 * these routes would otherwise work again at the token's expiry. Resolves after the first attempt, and retries in the
 * background. Never rejects.
 */
export async function endRoutesOf(api: ApiContext, tokenId: string): Promise<void> {
  const attempt = () =>
    atConsumersLeaderAsNode(api, ending(api, create(method.input, { tokenId }))).then(
      () => true,
      (error) => error instanceof TailraceError && error.reason === "stream_not_found",
    );
  const retry = async () => {
    for (let attempts = 1; attempts < endAttemptsMax && !api.drain.isDraining; attempts++) {
      await sleep(api.clock, retryAfterMs);
      if (await attempt()) return;
    }
  };
  if (!(await attempt())) void retry();
}

/** Serves `endRoutesOf` at the leader of `_consumers`, for another node. */
export async function endRoutes(api: ApiContext, request: EndRoutesRequest, call: Call) {
  await atConsumersLeaderIfExists(api, call, ending(api, request));
  return create(method.output);
}

function ending(api: ApiContext, request: EndRoutesRequest): ConsumerRequest<unknown> {
  return {
    // A revocation must also work on a node that rejects changes.
    isChange: false,
    here: (log) => api.groups.endRoutes(log, request.tokenId),
    there: forwardedUnchanged(method, request),
  };
}

/** The error of a failed move, for a worker. Only a worker that may append to the dead-letter stream gets the cause. */
export function moveError(api: ApiContext, call: Call, deadLetterStream: string, error: unknown): unknown {
  if (!(error instanceof TailraceError)) return error;
  const may = (operation: "append" | "view") => api.permissions.allows(call, operation, deadLetterStream);
  const mayQuoteSettings = error.reason === "limit" || error.reason === "invalid_field";
  if (may("append") && (may("view") || !mayQuoteSettings)) return error;
  const words = {
    what: "Cannot move a record to the group's dead-letter stream",
    why: "that stream did not accept it",
    todo: "Ask an administrator of the cluster to check that stream",
  };
  return error.code === "unavailable"
    ? new TailraceError("not_ready", words, { retryAfterMs })
    : new TailraceError("cluster_refused", words);
}
