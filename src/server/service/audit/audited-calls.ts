/**
 * Decides which calls are audited: all denied calls, and all attempts to change something, whether or not they succeed.
 * Appending records doesn't count as a change. A call is audited when it ends, on the node that the client called.
 * @module
 */
import { MethodOptions_IdempotencyLevel } from "@bufbuild/protobuf/wkt";
import { Code, type ConnectError } from "@connectrpc/connect";
import { codeToString } from "@connectrpc/connect/protocol-connect";
import { pageOperations, restRpcs, rpcRequirements } from "../../../access/operations.ts";
import { anonymous } from "../../../access/subject.ts";
import type { Exchange } from "../../../http/exchange.ts";
import { detailOf, reasonOf } from "../../protocol/errors.ts";
import type { Caller } from "../../../access/caller.ts";
import { type Callers, subjectOf, unverifiedNames } from "../auth/callers.ts";
import { networkOf } from "../call/client-address.ts";
import { apiServices } from "../../front/rpc/public-services.ts";
import type { AuditLog, RequestIds } from "./audit-log.ts";

/** A call that has ended. */
export interface EndedCall extends RequestIds {
  /** The RPC, the REST route or the path's pattern. */
  readonly rpc: string;
  readonly exchange: Exchange;
  /** Undefined if the caller is not authenticated. */
  readonly caller?: Pick<Caller, "subject"> | undefined;
  /** The stream that the call tried to change. */
  readonly stream?: string | undefined;
  /** The access token or the policy that the call tried to change. */
  readonly target?: string | undefined;
  /** The error that was returned to the client. */
  readonly failure: ConnectError | undefined;
}

/** The method name that audit entries use for a request that the peer port rejected. */
const peerRequest = "request to the peer port";

/** Operations that are audited only when they are denied. */
const quietOperations: readonly string[] = ["append", "read", "observe"];

const changingPaths = apiServices
  .flatMap(({ methods }) => methods)
  .filter(({ idempotency }) => idempotency !== MethodOptions_IdempotencyLevel.NO_SIDE_EFFECTS)
  .map(({ name, parent }) => `/${parent.typeName}/${name}`)
  .filter((path) => !quietOperations.includes(operationOf(path)));

const shortName = (path: string) => path.replace("/tailrace.v1.", "");

/** RPCs and REST routes that make changes, other than appending records. */
export const changes: ReadonlySet<string> = new Set([
  ...changingPaths.map(shortName),
  ...[...restRpcs].flatMap(([route, path]) => (changingPaths.includes(path) ? [route] : [])),
]);

const operationsByName: ReadonlyMap<string, string> = new Map([
  ...[...rpcRequirements.keys()].map((path) => [shortName(path), operationOf(path)] as const),
  ...[...restRpcs].map(([route, path]) => [route, operationOf(path)] as const),
  ...pageOperations,
]);

/** Empty if the RPC needs no permission. */
function operationOf(path: string): string {
  const requirement = rpcRequirements.get(path);
  if (requirement === undefined || requirement.of === "caller") return "";
  // Queries of the audit find all reading calls under one name.
  return requirement.operation === "view" ? "read" : requirement.operation;
}

export class CallAudit {
  readonly #log: AuditLog | undefined;
  readonly #callers: Pick<Callers, "isOpen">;

  /** @param log If undefined, nothing is recorded. */
  constructor(log: AuditLog | undefined, callers: Pick<Callers, "isOpen">) {
    this.#log = log;
    this.#callers = callers;
  }

  /**
   * Records a request that the peer port rejected, because its sender is not a node, or not the node that it claims to
   * be.
   */
  peerDenied(exchange: Exchange, failure: ConnectError): void {
    const { certificate } = exchange;
    const isKnown = certificate !== undefined && certificate.problem === undefined;
    const caller = isKnown ? { subject: subjectOf(certificate, []) } : undefined;
    this.ended({ rpc: peerRequest, exchange, caller, failure }, codeToString(failure.code));
  }

  /** @param code The Connect code of the outcome, or `ok`. */
  ended(call: EndedCall, code: string): void {
    const { rpc, exchange, caller, stream, target, failure } = call;
    // After too many failed logins, the node rejects requests without authenticating them. Audit these as denials.
    const isLoginLimited = failure?.code === Code.ResourceExhausted && caller === undefined && !exchange.isExcess;
    const isDenied =
      failure?.code === Code.Unauthenticated || failure?.code === Code.PermissionDenied || isLoginLimited;
    if (!isDenied && !changes.has(rpc)) return;
    // A node that doesn't authenticate its callers (`isOpen`) keeps no audit trail.
    if (this.#log === undefined || this.#callers.isOpen || exchange.isForwarded) return;
    const detail = failure && detailOf(failure);
    const remote = exchange.clientAddress;
    const network = networkOf(remote);
    // Record an IPv6 address in full. For IPv4 use `network`, the plain address: `remote` may be mapped to IPv6.
    const address = network.includes(":") ? remote : network;
    const { name: subject = "", roles = [], serialNumber: serial = "" } = caller?.subject ?? {};
    const facts = {
      address,
      subject,
      roles,
      serial,
      unverified: caller === undefined ? unverifiedNames(exchange) : "",
      method: rpc,
      operation: operationsByName.get(rpc) ?? "",
      stream: stream ?? detail?.stream ?? "",
      target: target ?? "",
      outcome: (detail && reasonOf(detail)) ?? code,
      // Authentication errors never quote a credential, so they are safe to record. Keep only the reason, which follows
      // the first colon.
      why: failure?.code === Code.Unauthenticated ? failure.rawMessage.replace(/^[^:]*: /, "") : "",
      requestId: detail?.requestId ?? "",
    };
    const ids = { requestId: call.requestId, traceId: call.traceId };
    this.#log.add(facts, subject === "" || subject === anonymous.name ? network : subject, ids);
  }
}
