/**
 * The operations of AccessService for access tokens.
 * @module
 */

import { create } from "@bufbuild/protobuf";
import { isWithin } from "../../../access/access.ts";
import { accessTokenId, createAccessToken } from "../../../access/access-token.ts";
import { type Caller, grantsEndMicros } from "../../../access/caller.ts";
import { scopeForToken } from "../../../access/narrowing.ts";
import { checkOperation, isClusterOperation, isOperation, type Operation } from "../../../access/operations.ts";
import type { Subject } from "../../../access/subject.ts";
import { checkTokenStreams, noSuchToken } from "../../../catalogue/token-limits.ts";
import { invalidField, TailraceError } from "../../../model/errors.ts";
import { holderOf } from "../../../model/holder.ts";
import { checkStreamPattern } from "../../../model/stream-pattern.ts";
import type { StoredToken } from "../../../wire/catalogue.ts";
import {
  type AccessToken,
  AccessTokenSchema,
  type CreateTokenRequest,
  type CreateTokenResponse,
  CreateTokenResponseSchema,
  type ListTokensRequest,
  type ListTokensResponse,
  ListTokensResponseSchema,
  type RevokeTokenRequest,
  type RevokeTokenResponse,
  RevokeTokenResponseSchema,
} from "../../../wire/gen/tailrace/v1/access_pb.ts";
import { fromMicros } from "../../../wire/timestamp.ts";
import { subjectOfToken } from "../auth/access-tokens.ts";
import type { Call } from "../call/call.ts";
import { type ApiContext, openCluster } from "../context.ts";
import { endRoutesOf } from "./dead-letter-routes.ts";

const expiresInDefaultS = 3_600;
/** Limit on the missing permissions that an error lists. */
const namesMax = 10;
const creating = "Cannot create an access token";

export async function createToken(
  api: ApiContext,
  request: CreateTokenRequest,
  call: Call,
): Promise<CreateTokenResponse> {
  // The catalogue's leader doesn't check the caller's permissions again, so this node's catalogue must be current.
  await call.race(openCluster(api).tokens.caughtUp());
  api.permissions.requireCurrent();
  call.authorize();
  const rights = rightsIn(request);
  const caller = creatorOf(call);
  checkOwnRights(api, call, rights);
  // The rights are within the creator's scope. The rest of that scope would only take up room.
  const creator = await storedCreator(api, call, {
    ...caller.subject,
    ...(caller.subject.scope && { scope: scopeForToken(caller.subject.scope, rights) }),
  });
  const { id, text, secretHash } = createAccessToken(api.random);
  const createdMicros = api.clock.nowMicros();
  const endMicros = grantsEndMicros(caller, api.clock);
  const token: StoredToken = {
    id,
    secretHash,
    ...rights,
    createdMicros,
    creator,
    expiresMicros: Math.min(createdMicros + (request.expiresInS || expiresInDefaultS) * 1e6, endMicros),
  };
  const on = rights.streams.length === 0 ? "" : ` on ${rights.streams.join(", ")}`;
  call.target = `token:${id} for ${rights.operations.join(", ")}${on}`;
  await call.race(openCluster(api).propose({ kind: "tokenCreated", token }, call));
  return create(CreateTokenResponseSchema, { token: text, accessToken: tokenMessage(api, token) });
}

export async function listTokens(api: ApiContext, _: ListTokensRequest, call: Call): Promise<ListTokensResponse> {
  const tokens = await call.race(tokensOf(api, call));
  return create(ListTokensResponseSchema, { tokens: tokens.map((token) => tokenMessage(api, token)) });
}

export async function revokeToken(
  api: ApiContext,
  request: RevokeTokenRequest,
  call: Call,
): Promise<RevokeTokenResponse> {
  const id = accessTokenId(request.id);
  const tokens = await call.race(tokensOf(api, call));
  // Report other subjects' tokens as missing, so that the caller can't learn whether they exist.
  if (!tokens.some((token) => token.id === id)) throw noSuchToken(id);
  call.target = `token:${id}`;
  await call.race(
    openCluster(api)
      .propose({ kind: "tokenRevoked", id }, call)
      .then(() => endRoutesOf(api, id)),
  );
  return create(RevokeTokenResponseSchema);
}

/** The valid tokens that the caller may see and revoke. */
async function tokensOf(api: ApiContext, call: Call): Promise<readonly StoredToken[]> {
  const { tokens } = openCluster(api);
  await tokens.caughtUp();
  api.permissions.requireCurrent();
  call.authorize();
  const nowMicros = api.clock.nowMicros();
  const seesAll = api.permissions.allows(call, "administer");
  return [...(tokens.all?.values() ?? [])].filter(
    (token) => token.expiresMicros > nowMicros && (seesAll || isOwn(api, call, token)),
  );
}

/** Whether the caller has created the token, and its present credential reaches as far as the token does. */
function isOwn({ permissions }: ApiContext, call: Call, { creator, operations, streams }: StoredToken): boolean {
  const subject = call.caller?.subject;
  if (subject === undefined || holderOf(creator) !== holderOf(subject)) return false;
  const isAlike =
    (creator.scope === undefined || subject.scope !== undefined) &&
    Object.entries(creator.claims ?? {}).every(([claim, value]) => subject.claims?.[claim] === value);
  // With a credential like the one that it used, a creator can revoke a token even after it has lost its own rules.
  const reaches = (operation: Operation, pattern?: string) =>
    isAlike ? isWithin(subject, operation, pattern) : permissions.allows(call, operation, pattern);
  return operations
    .filter(isOperation)
    .every((operation) =>
      isClusterOperation(operation) ? reaches(operation) : streams.every((pattern) => reaches(operation, pattern)),
    );
}

/** Tokens can be created during a rolling upgrade, too: without signers, as the earlier release stores them. */
async function storedCreator(api: ApiContext, call: Call, subject: Subject): Promise<Subject> {
  const { signers, ...withoutSigners } = subject;
  if (signers === undefined) return subject;
  const isStored = await call.race(openCluster(api).features.tryUse("token_signers", creating, call));
  return isStored ? subject : withoutSigners;
}

function creatorOf({ caller }: Call): Caller {
  if (caller === undefined) {
    const why = "this node doesn't authenticate callers";
    const todo = "Start the node with --tls-cert, --tls-key and --client-ca, or with --jwt-keys";
    throw new TailraceError("cluster_refused", { what: creating, why, todo });
  }
  if (caller.subject.creator === undefined) return caller;
  const why = "an access token can't be used to create other tokens";
  throw new TailraceError("denied", { what: creating, why, todo: "Use a certificate or JWT" });
}

interface Rights {
  readonly operations: readonly Operation[];
  readonly streams: readonly string[];
}

function rightsIn({ allow, streams }: CreateTokenRequest): Rights {
  const operations = [...new Set(allow)].map((name, at) => {
    checkOperation(name, `allow[${at}]`);
    return name;
  });
  if (operations.length === 0) throw invalidField("allow", "it is empty", "List at least one operation, such as read");
  checkTokenStreams(streams);
  for (const [at, pattern] of streams.entries()) checkStreamPattern(pattern, `streams[${at}]`);
  const areOnStreams = !operations.every(isClusterOperation);
  if (areOnStreams && streams.length === 0) {
    throw invalidField(
      "streams",
      "it is empty",
      "List stream names or patterns, such as orders/*, or * for all streams",
    );
  }
  if (!areOnStreams && streams.length > 0) {
    throw invalidField("streams", `${operations.join(" and ")} can't be limited to some streams`, "Leave it out");
  }
  return { operations, streams: [...new Set(streams)] };
}

/** @throws {TailraceError} `denied`, listing the permissions that the caller lacks. */
function checkOwnRights({ permissions }: ApiContext, call: Call, { operations, streams }: Rights): void {
  // The requested pattern is checked as if it were a name. A rule that covers the pattern also covers every name that
  // matches it: `orders/*` covers `orders/eu/*`.
  const missing = operations.flatMap((operation) => {
    if (isClusterOperation(operation)) return permissions.allows(call, operation) ? [] : [`${operation} the cluster`];
    return streams
      .filter((pattern) => !permissions.allows(call, operation, pattern))
      .map((pattern) => `${operation} "${pattern}"`);
  });
  if (missing.length === 0) return;
  const more = missing.length > namesMax ? ` and ${missing.length - namesMax} more` : "";
  throw new TailraceError("denied", {
    what: creating,
    why: `"${call.caller?.subject.name}" lacks these permissions: ${missing.slice(0, namesMax).join(", ")}${more}`,
    todo: "Leave them out, or ask an administrator of the cluster to allow them",
  });
}

function tokenMessage({ permissions, openCalls }: ApiContext, token: StoredToken): AccessToken {
  const { id, operations, streams, creator, createdMicros, expiresMicros } = token;
  const subject = subjectOfToken(token);
  const isWithdrawn = openCalls.signers.whyNot(subject)?.reason === "unauthenticated";
  return create(AccessTokenSchema, {
    id,
    allow: [...operations],
    streams: [...streams],
    creator: creator.name,
    created: fromMicros(createdMicros),
    expires: fromMicros(expiresMicros),
    blocked: permissions.blockOf(subject) ?? (isWithdrawn ? "withdrawn key" : ""),
  });
}
