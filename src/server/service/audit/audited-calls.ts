/**
 * Decides which calls are audited: denied calls, and all attempts to change something, whether or not they succeed.
 * Appending records doesn't count as a change, but a close does. A call is audited on the node that the client called.
 * @module
 */

import { Code, type ConnectError } from "@connectrpc/connect";
import { codeToString } from "@connectrpc/connect/protocol-connect";
import type { Caller } from "../../../access/caller.ts";
import { anonymous, clientOf } from "../../../access/subject.ts";
import { TailraceError } from "../../../model/errors.ts";
import { detailOf, reasonOf } from "../../../protocol/errors.ts";
import type { Arrival } from "../auth/callers.ts";
import { type Callers, subjectOf, unverifiedNames } from "../auth/callers.ts";
import type { Call } from "../call/call.ts";
import type { Channel } from "../call/channel.ts";
import { networkOf } from "../call/client-address.ts";
import type { Endpoint } from "../call/endpoint.ts";
import { permissionOf } from "../call/endpoint.ts";
import type { AuditLog, RequestIds } from "./audit-log.ts";
import type { AuditedFacts } from "./entry.ts";

/** A call that has ended. */
interface EndedCall extends RequestIds {
  readonly channel: Arrival;
  /** Undefined if the caller is not authenticated. */
  readonly caller?: Pick<Caller, "subject"> | undefined;
  /** The stream that the call tried to change. */
  readonly stream?: string | undefined;
  /** The access token or the policy that the call tried to change. */
  readonly target?: string | undefined;
}

/** Stands for all requests to the peer port. */
const peerRequest: Endpoint = { name: "request to the peer port", needs: { of: "admission" } };

/** Clients try this call by themselves to find the nodes, so a missing permission says nothing about their users. */
const discovery = "ClusterService/GetServers";

export class CallAudit {
  readonly #log: AuditLog | undefined;
  readonly #callers: Pick<Callers, "isOpen" | "isUnadmitted" | "isUser">;
  readonly #duplicates = new WeakSet<Channel>();

  /** @param log If undefined, nothing is recorded. */
  constructor(log: AuditLog | undefined, callers: Pick<Callers, "isOpen" | "isUnadmitted" | "isUser">) {
    this.#log = log;
    this.#callers = callers;
  }

  /**
   * Records a request that the peer port rejected, because its sender is not a node, or not the node that it claims to
   * be.
   */
  peerDenied(channel: Arrival, failure: ConnectError): void {
    const { certificate } = channel;
    const isKnown = certificate !== undefined && certificate.problem === undefined;
    const caller = isKnown ? { subject: subjectOf(certificate, []) } : undefined;
    this.ended(peerRequest, { channel, caller }, codeToString(failure.code), failure);
  }

  /**
   * @param code The Connect code of the outcome, or `ok`.
   * @param failure The error that was returned to the client.
   */
  ended(endpoint: Endpoint, call: EndedCall, code: string, failure: ConnectError | undefined): void {
    const { channel, caller, stream, target } = call;
    // After too many failed logins, the node rejects requests without authenticating them. Audit these as denials.
    const isLoginLimited = failure?.code === Code.ResourceExhausted && caller === undefined && !channel.isExcess;
    const isDenied =
      failure?.code === Code.Unauthenticated || failure?.code === Code.PermissionDenied || isLoginLimited;
    if (!isDenied && !endpoint.isChange) return;
    if (endpoint.name === discovery && !this.#callers.isUnadmitted(channel)) return;
    const detail = failure && detailOf(failure);
    const pattern = caller === undefined ? endpoint.pattern : undefined;
    this.#add(call, {
      unverified: caller === undefined ? unverifiedNames(channel) : "",
      method: pattern ?? endpoint.name,
      operation: pattern === undefined ? permissionOf(endpoint.needs) : "",
      stream: stream ?? detail?.stream ?? "",
      target: target ?? "",
      outcome: (detail && reasonOf(detail)) ?? code,
      // Authentication errors never quote a credential, so they are safe to record. Keep only the reason, which follows
      // the first colon.
      why: failure?.code === Code.Unauthenticated ? failure.rawMessage.replace(/^[^:]*: /, "") : "",
      requestId: detail?.requestId ?? "",
    });
  }

  /** Records a change that has succeeded. If the call fails afterwards, that is a second entry. */
  changed({ needs }: Endpoint, call: Call): void {
    call.isAudited = true;
    this.#add(call, {
      unverified: "",
      method: call.rpc,
      operation: permissionOf(needs),
      stream: call.stream ?? "",
      target: call.target ?? "",
      outcome: this.#duplicates.has(call.channel) ? "duplicate" : "ok",
      why: "",
      requestId: "",
    });
  }

  /** Notes that a creation has found its stream, and so changes nothing. */
  duplicate({ channel }: Call): void {
    this.#duplicates.add(channel);
  }

  /**
   * Records an append that closes the call's stream, once it has an outcome. The end of the call would not do: a client
   * can leave before the close is stored, or keep a streaming call open after it.
   */
  closing(call: Call, receipt: Promise<{ readonly duplicate?: boolean | undefined }>): void {
    const { rpc: method, stream = "" } = call;
    const add = (outcome: string, requestId = "") =>
      this.#add(call, {
        unverified: "",
        method,
        operation: "append",
        stream,
        target: "close",
        outcome,
        why: "",
        requestId,
      });
    receipt.then(
      // Unlike `ok`, this outcome is aggregated, so repeating a close can't fill the audit log.
      ({ duplicate }) => add(duplicate ? "duplicate" : "ok"),
      (error: unknown) => add(error instanceof TailraceError ? error.reason : "unknown", call.id),
    );
  }

  #add(call: EndedCall | Call, facts: Omit<AuditedFacts, "address" | "subject" | "roles" | "serial">): void {
    // A node that doesn't authenticate its callers (`isOpen`) keeps no audit trail.
    if (this.#log === undefined || this.#callers.isOpen || call.channel.isForwarded) return;
    const remote = call.channel.clientAddress;
    const network = networkOf(remote);
    // Record an IPv6 address in full. For IPv4 use `network`, the plain address: `remote` may be mapped to IPv6.
    const address = network.includes(":") ? remote : network;
    const { name: subject = "", roles = [], serialNumber: serial = "" } = call.caller?.subject ?? {};
    const caller = call.caller?.subject ?? anonymous;
    const name = clientOf(caller);
    // Only the policy lets a caller without a credential change something.
    const isRationed = name === undefined ? facts.outcome !== "ok" : this.#callers.isUser(caller);
    const client = { name: name ?? network, isRationed };
    const ids = { requestId: call.requestId, traceId: call.traceId };
    this.#log.add({ address, subject, roles, serial, ...facts }, client, ids);
  }
}
