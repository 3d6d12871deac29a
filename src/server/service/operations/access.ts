/**
 * The operations of AccessService.
 * @module
 */

import { create } from "@bufbuild/protobuf";
import { Access } from "../../../access/access.ts";
import { checkOperation, isClusterOperation } from "../../../access/operations.ts";
import { checkSubjectName, formatPolicy, namedSubject, type Policy, parsePolicy } from "../../../access/policy.ts";
import { serialNumberOf } from "../../../access/serial-number.ts";
import { anonymous, isFromJwt, type Subject } from "../../../access/subject.ts";
import { administratorRole } from "../../../certs/identity.ts";
import { invalidField, TailraceError } from "../../../model/errors.ts";
import { checkStreamName } from "../../../model/stream-name.ts";
import type { ServerStatus } from "../../../routing/cluster-view.ts";
import type { StoredPolicy } from "../../../wire/catalogue.ts";
import {
  type AccessPolicy,
  AccessPolicySchema,
  AccessService,
  type CheckAccessRequest,
  type CheckAccessResponse,
  CheckAccessResponseSchema,
  type GetPolicyRequest,
  type GetPolicyResponse,
  GetPolicyResponseSchema,
  type SetPolicyRequest,
  type SetPolicyResponse,
  SetPolicyResponseSchema,
} from "../../../wire/gen/tailrace/v1/access_pb.ts";
import { fromPosition, toPosition } from "../../../wire/position.ts";
import { subjectOfToken, tokenPrefix } from "../auth/access-tokens.ts";
import type { Call } from "../call/call.ts";
import { type ApiContext, openCluster } from "../context.ts";
import { operationsOf } from "../operation.ts";
import { getCaller } from "./caller.ts";
import { createToken, listTokens, revokeToken } from "./tokens.ts";

const administering = { of: "cluster", operation: "administer" } as const;

export const accessService = operationsOf(AccessService, {
  getPolicy: { needs: administering, run: getPolicy },
  setPolicy: { needs: administering, run: setPolicy },
  checkAccess: { needs: administering, run: checkAccess },
  createToken: { needs: { of: "caller" }, run: createToken },
  listTokens: { needs: { of: "caller" }, run: listTokens },
  revokeToken: { needs: { of: "caller" }, run: revokeToken },
  getCaller: { needs: { of: "identity" }, run: getCaller },
});

async function getPolicy(api: ApiContext, _: GetPolicyRequest, call: Call): Promise<GetPolicyResponse> {
  const policy = await call.race(openCluster(api).policy(call));
  call.authorize();
  return create(GetPolicyResponseSchema, { policy: policy && policyMessage(policy) });
}

async function setPolicy(api: ApiContext, request: SetPolicyRequest, call: Call): Promise<SetPolicyResponse> {
  const parsed = parsePolicy(request.policy);
  const text = formatPolicy(parsed);
  // Check the formatted text too. It may be longer than the original, and SetPolicy must accept whatever GetPolicy
  // returns.
  parsePolicy(text);
  const policy = { version: toPosition(request.expectedVersion, "expected_version") + 1, text };
  if (call.routing !== "forwarded") {
    checkNotLockedOut(call.caller?.subject ?? anonymous, parsed);
    if (parsed.blocked !== undefined) await checkNodesNotBlocked(api, parsed, call);
  }
  call.target = `policy:${policy.version}`;
  await call.race(openCluster(api).propose({ kind: "policySet", policy }, call));
  return create(SetPolicyResponseSchema, { policy: policyMessage(policy) });
}

async function checkAccess(
  api: ApiContext,
  { subject: named, roles, operation, stream, serialNumber, claims, scoped }: CheckAccessRequest,
  call: Call,
): Promise<CheckAccessResponse> {
  const name = namedSubject(named);
  checkSubjectName(name, "subject");
  checkOperation(operation, "operation");
  if (!isClusterOperation(operation)) checkStreamName(stream, "stream");
  else if (stream !== "") throw invalidField("stream", `${operation} applies to the whole cluster`, "Leave it out");
  const serial = serialNumber === "" ? undefined : serialNumberOf(serialNumber);
  if (serial === undefined && serialNumber !== "") {
    throw invalidField("serial_number", "it is not hexadecimal", 'Use the format that "tailrace certs show" prints');
  }
  const policy = await call.race(openCluster(api).policy(call));
  call.authorize();
  if (policy === undefined) {
    const todo = 'Set a policy first, for example with "tailrace acl allow"';
    throw new TailraceError("cluster_refused", { what: "Cannot check access", why: "there is no access policy", todo });
  }
  const policyVersion = fromPosition(policy.version);
  const isToken = name.startsWith(tokenPrefix);
  const token = isToken ? openCluster(api).tokens.all?.get(name.slice(tokenPrefix.length)) : undefined;
  if (isToken && (token?.expiresMicros ?? 0) <= api.clock.nowMicros()) {
    const why = `There is no valid access token "${name}": it was revoked or has expired`;
    return create(CheckAccessResponseSchema, { allowed: false, why, policyVersion });
  }
  const isAdministrator = name.startsWith("cert:") && roles.includes(administratorRole);
  const values = Object.fromEntries(claims.map((claim) => [claim.name, claim.value]));
  let given: Subject = { name, roles, isAdministrator, claims: values };
  if (serial !== undefined) given = { ...given, serialNumber: serial };
  if (scoped && isFromJwt(given)) given = { ...given, scope: [{ operations: [operation], streams: [stream] }] };
  const subject = token === undefined ? given : subjectOfToken(token);
  const withdrawn = api.openCalls.signers.whyNot(subject);
  if (withdrawn) return create(CheckAccessResponseSchema, { allowed: false, why: withdrawn.message, policyVersion });
  const decision = accessOf(policy).explain(subject, operation, stream === "" ? undefined : stream);
  return create(CheckAccessResponseSchema, { ...decision, policyVersion });
}

/**
 * Rejects a policy that locks out its author. Without this check, the first policy could lock out everyone, if the
 * nodes don't accept client certificates yet.
 */
function checkNotLockedOut(subject: Subject, policy: Policy): void {
  const access = new Access(policy);
  if (access.decide(subject, "administer")) return;
  const entry = access.blockOf(subject);
  if (entry !== undefined) {
    const todo = "Connect with another certificate that may administer the cluster";
    throw cannotSetPolicy(`it would block the caller, "${subject.name}" (${entry})`, todo);
  }
  const todo = "Connect with an administrator's certificate, or give the caller the administer permission";
  throw cannotSetPolicy(`it would not allow the caller, "${subject.name}", to change the policy again`, todo);
}

/**
 * Rejects a policy that blocks this node's certificate, or blocks so many voters that no majority remains: the cluster
 * would stop, and nobody could undo the block. One block can affect several nodes, if they share a certificate.
 */
async function checkNodesNotBlocked(api: ApiContext, policy: Policy, call: Call): Promise<void> {
  const { voters, servers } = await call.race(openCluster(api).describe(0));
  const access = new Access(policy);
  const isBlocked = ({ health }: ServerStatus) => access.blocksCertificate(health?.peerSerialNumber ?? "");
  const nodes = servers.filter(({ id, isSelf }) => isSelf || voters.includes(id));
  const blocked = nodes.filter(isBlocked);
  const others = nodes.filter((node) => voters.includes(node.id) && !isBlocked(node));
  const left = others.filter(({ health }) => health !== undefined);
  const isMajority = (count: number) => count > voters.length / 2;
  const hasMajority = isMajority(left.length);
  if (hasMajority && !blocked.some(({ isSelf }) => isSelf)) return;
  // The voters that did not respond. A voter that an earlier policy blocks is left out: waiting won't bring it back.
  const silent = others.filter(({ health, blockedSerialNumber }) => !health && blockedSerialNumber === undefined);
  const missed = !hasMajority && isMajority(left.length + silent.length) ? silent.map(({ id }) => id).join(", ") : "";
  if (blocked.length === 0) {
    if (missed === "") return;
    const current = await call.race(openCluster(api).policy(call));
    const earlier = new Set(current && parsePolicy(current.text).blocked);
    const added = policy.blocked?.find((entry) => entry.startsWith("serial:") && !earlier.has(entry));
    if (added === undefined) return;
    const why = `${added} may be the peer certificate of ${missed}, which did not respond`;
    throw cannotSetPolicy(why, "Try again when a majority of the voters can be reached");
  }
  const because = missed === "" ? "" : `, because ${missed} did not respond`;
  const effect = hasMajority
    ? "this node would be cut off"
    : `the cluster would have no majority of its voters${because}`;
  const renew =
    "Renew the certificate on each node that uses it, wait until the nodes have reloaded, then block the old one";
  const why = `it blocks the peer certificate of ${blocked.map(({ id }) => id).join(", ")}, and ${effect}`;
  throw cannotSetPolicy(why, missed === "" ? renew : `${renew}. Or try again when ${missed} can be reached`);
}

function cannotSetPolicy(why: string, todo: string): TailraceError {
  return new TailraceError("cluster_refused", { what: "Cannot set the access policy", why, todo });
}

/** Caches parsed policies: parsing a large policy takes longer than a decision. */
const accesses = new WeakMap<StoredPolicy, Access>();

function accessOf(policy: StoredPolicy): Access {
  const access = accesses.get(policy) ?? new Access(parsePolicy(policy.text));
  accesses.set(policy, access);
  return access;
}

function policyMessage({ version, text }: StoredPolicy): AccessPolicy {
  return create(AccessPolicySchema, { version: fromPosition(version), json: text });
}
