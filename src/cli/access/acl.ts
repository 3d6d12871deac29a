/**
 * `tailrace acl`: show, set, allow, remove, block, unblock, check.
 * @module
 */

import { Code } from "@connectrpc/connect";
import { checkOperation, isClusterOperation, type Operation } from "../../access/operations.ts";
import {
  blockedCaller,
  featuresOfPolicy,
  formatPolicy,
  namedSubject,
  noPolicy,
  type Policy,
  parsePolicy,
  policyLimits,
} from "../../access/policy.ts";
import type { RuleOptions } from "../../access/rule.ts";
import { decodeText } from "../../base/text-file.ts";
import { administratorRole } from "../../certs/identity.ts";
import { toRequestError } from "../../client/common/errors.ts";
import type { AccessPolicy } from "../../wire/gen/tailrace/v1/access_pb.ts";
import { ServerState } from "../../wire/gen/tailrace/v1/cluster_pb.ts";
import { toPosition } from "../../wire/position.ts";
import { openSources } from "../append/line-source.ts";
import { withCluster } from "../common/cluster-connection.ts";
import { CommandError, exitCodes } from "../common/exit.ts";
import { predatesQuotas } from "../common/node-version.ts";
import { notice } from "../common/notice.ts";
import type { Addresses } from "../common/options.ts";
import { standardOutput } from "../common/output.ts";
import { issuerHints } from "./issuer-hints.ts";
import { differenceOf, withBlocked, withoutBlocked, withoutPermission, withPermission } from "./policy-changes.ts";
import {
  encodedNameHints,
  liftedBlocks,
  policyHints,
  remainingBlocks,
  remainingGrants,
  settingsHints,
  unscopedGrants,
} from "./policy-hints.ts";

export interface AclOptions {
  readonly server: Addresses;
  readonly json?: boolean;
}

export interface SetPolicyOptions extends AclOptions {
  readonly expectVersion?: number;
}

export type AllowOptions = AclOptions & RuleOptions;

export interface CheckOptions extends AclOptions {
  readonly role?: readonly string[];
  readonly serial?: string;
  readonly claim?: { name: string; value: string }[];
  readonly scoped?: boolean;
}

/** A permission from the command line, not validated yet. */
export interface GivenPermission {
  readonly subject: string;
  readonly operations: readonly string[];
  readonly streams: readonly string[];
}

/** `tailrace acl show`; resolves with the exit code. */
export async function showPolicy({ server, json }: AclOptions): Promise<number> {
  const { policy } = await withCluster(server, (client) => client.access.getPolicy({}));
  if (json) await standardOutput().write(`${jsonOf(policy)}\n`);
  else if (policy === undefined) notice("there is no access policy yet. Set one with tailrace acl set or acl allow.");
  else await standardOutput().write(policy.json);
  return exitCodes.ok;
}

/** `tailrace acl set`; resolves with the exit code. */
export async function setPolicy(file: string, options: SetPolicyOptions): Promise<number> {
  const json = await textOf(file);
  return await changePolicy(options, () => json, liftedBlocks, options.expectVersion);
}

/** `tailrace acl allow`; resolves with the exit code. */
export async function allow(given: GivenPermission, options: AllowOptions): Promise<number> {
  const { streams } = given;
  const subject = namedSubject(given.subject);
  const operations = given.operations.map(operationOf);
  const onStreams = operations.find((operation) => !isClusterOperation(operation));
  if (onStreams !== undefined && streams.length === 0) {
    const message = `name the streams that ${subject} may ${onStreams}, such as 'orders/*', or '*' for all.`;
    throw new CommandError(message, exitCodes.usage);
  }
  const { requireScope, allowOverlap } = options;
  const rule = { subject, allow: operations, streams, requireScope, allowOverlap };
  return await changePolicy(
    options,
    (policy) => formatPolicy(withPermission(policy, rule)),
    (before, after) => [
      ...remainingBlocks(after, subject),
      ...unscopedGrants(after, rule),
      ...settingsHints(before, after, subject),
    ],
  );
}

/** `tailrace acl remove`; resolves with the exit code. */
export async function remove(given: GivenPermission, options: AclOptions): Promise<number> {
  const subject = namedSubject(given.subject);
  const operations = given.operations.map(operationOf);
  const removal = {
    subject,
    allow: operations.length === 0 ? undefined : operations,
    streams: given.streams.length === 0 ? undefined : given.streams,
  };
  const change = (policy: Policy) => {
    const changed = withoutPermission(policy, removal);
    if (changed !== policy) return formatPolicy(changed);
    for (const grant of remainingGrants(policy, removal)) notice(grant);
    throw new CommandError(`no rule for ${subject} has this permission. "tailrace acl show" prints the rules.`);
  };
  return await changePolicy(options, change, (before, after) => [
    ...remainingGrants(after, removal),
    ...settingsHints(before, after, subject),
  ]);
}

/** `tailrace acl block`; resolves with the exit code. */
export async function block(caller: string, options: AclOptions): Promise<number> {
  const entry = blockedCaller(caller, "caller");
  for (const hint of encodedNameHints(entry)) notice(hint);
  return await changePolicy(options, (policy) => formatPolicy(withBlocked(policy, entry)));
}

/** `tailrace acl unblock`; resolves with the exit code. */
export async function unblock(caller: string, options: AclOptions): Promise<number> {
  const entry = blockedCaller(caller, "caller");
  const change = (policy: Policy) => {
    const changed = withoutBlocked(policy, entry);
    if (changed !== policy) return formatPolicy(changed);
    for (const block of remainingBlocks(policy, entry)) notice(block);
    throw new CommandError(`${entry} is not blocked. "tailrace acl show" lists the blocked callers.`);
  };
  return await changePolicy(options, change, (_, after) => remainingBlocks(after, entry));
}

/** `tailrace acl check`; resolves with the exit code, which is `failed` if the operation is denied. */
export async function checkAccess(
  { subject, operation, stream = "" }: { subject: string; operation: string; stream: string | undefined },
  { server, json, role: roles = [], serial: serialNumber = "", claim: claims = [], scoped = false }: CheckOptions,
): Promise<number> {
  const request = { subject, operation, stream, serialNumber, claims, scoped };
  const isCertificate = subject.startsWith("cert:") && !roles.includes(administratorRole);
  const [response, asAdministrator] = await withCluster(server, async ({ access }) => {
    const first = await access.checkAccess({ ...request, roles: [...roles] });
    if (first.allowed || !isCertificate) return [first];
    return [first, await access.checkAccess({ ...request, roles: [...roles, administratorRole] })];
  });
  const { allowed, why, rule, policyVersion } = response;
  const facts = { allowed, why, rule, policyVersion: toPosition(policyVersion, "policy_version") };
  const line = json ? JSON.stringify(facts) : `${allowed ? "allowed" : "denied"}: ${why}`;
  await standardOutput().write(`${line}\n`);
  if (asAdministrator?.allowed) {
    notice("a certificate with the role admin may do everything. If this certificate has that role, add --role admin.");
  }
  return allowed ? exitCodes.ok : exitCodes.failed;
}

/**
 * Reads, changes and writes the policy, then prints the difference. Fails if someone else changes it in between.
 * @param warningsOf Names the effects that the user may not expect from this command.
 */
async function changePolicy(
  { server, json }: AclOptions,
  changed: (policy: Policy) => string,
  warningsOf: (before: Policy, after: Policy) => readonly string[] = () => [],
  expectVersion?: number,
): Promise<number> {
  const { before, after } = await withCluster(server, async ({ access, cluster, streams }) => {
    const { policy: before } = await access.getPolicy({});
    const text = changed(policyOf(before));
    const expectedVersion = expectVersion === undefined ? (before?.version ?? 0n) : BigInt(expectVersion);
    if (before?.json === text && before.version === expectedVersion) return { before, after: before };
    // Ask first, because the policy may take away the caller's permission to observe.
    const nodes = before === undefined ? await cluster.getServers({}).catch(() => undefined) : undefined;
    const { policy: after } = await access
      .setPolicy({ policy: text, expectedVersion })
      .catch(async (error: unknown) => {
        const isInvalid = toRequestError(error).code === Code.InvalidArgument;
        if (!(isInvalid && featuresOfPolicy(text).includes("user_rules") && (await predatesQuotas(streams))))
          throw error;
        throw new CommandError(
          'the node is too old for a rule with a variable, an option or "contribute". Upgrade all nodes first.',
        );
      });
    for (const { id, state } of nodes?.servers ?? []) {
      if (state === ServerState.ALIVE || state === ServerState.LEFT) continue;
      notice(
        `node ${id} doesn't respond. If it is running, it serves its records without the policy: stop it, or reconnect it.`,
      );
    }
    return { before, after };
  });
  const [old, now] = [policyOf(before), policyOf(after)];
  const difference = differenceOf(old, now);
  const version = `the access policy has version ${after?.version}`;
  const lines = difference.length === 0 ? [`nothing changed: ${version}`] : [...difference, version];
  await standardOutput().write(`${json ? jsonOf(after) : lines.join("\n")}\n`);
  const known = policyHints(old);
  const hints = policyHints(now).filter((hint) => !known.includes(hint));
  for (const warning of [...warningsOf(old, now), ...hints, ...(await issuerHints(server, old, now))]) notice(warning);
  return exitCodes.ok;
}

function policyOf(message: AccessPolicy | undefined): Policy {
  return message === undefined ? noPolicy : parsePolicy(message.json);
}

function jsonOf(message: AccessPolicy | undefined): string {
  const policy: unknown = message === undefined ? null : JSON.parse(message.json);
  return JSON.stringify({ version: toPosition(message?.version ?? 0n, "version"), policy });
}

function operationOf(name: string): Operation {
  checkOperation(name, "operation");
  return name;
}

async function textOf(file: string): Promise<string> {
  const chunks: Uint8Array[] = [];
  let bytes = 0;
  for (const source of openSources([file])) {
    for await (const chunk of source.chunks()) {
      bytes += chunk.length;
      // The file may be in UTF-16, which takes up to twice as many bytes.
      if (bytes > 2 * policyLimits.policy_max_bytes) {
        throw new CommandError(
          `${source.name} is too long: a policy has at most ${policyLimits.policy_max_bytes} bytes.`,
        );
      }
      chunks.push(chunk.slice());
    }
  }
  return decodeText(Buffer.concat(chunks));
}
