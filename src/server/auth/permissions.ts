/**
 * Enforces the access policy: each handler requires the operations that it needs.
 * @module
 */
import { type Access, createAccess, isWithin } from "../../access/access.ts";
import type { Operation } from "../../access/operations.ts";
import { noPolicy, operationsOf, type Policy } from "../../access/policy.ts";
import { serialNumberOf, serialPrefix } from "../../access/serial-number.ts";
import { anonymous, type Subject } from "../../access/subject.ts";
import { TailraceError } from "../../base/errors.ts";
import type { Call } from "../api/call.ts";
import type { Caller } from "./caller.ts";
import { type CheckedCredentials, policyUnknown, strange, stranger } from "./callers.ts";

type Called = Pick<Call, "caller">;

export class Permissions {
  readonly checkedCredentials: CheckedCredentials;
  /** The node may not know the latest policy yet. What the present one doesn't allow is to be tried again. */
  isStarting = false;
  /** The node stays out of its cluster, because its data folder is a copy. */
  isOnCopy = false;
  readonly #access: Access = createAccess(noPolicy);
  #hasPolicy = false;
  #anonymousMay: readonly Operation[] | undefined;
  #namesAdministrators = false;
  /** Called after each change of the policy. */
  onChange: () => void = () => {};

  constructor(checked: CheckedCredentials = { certificates: true, tokens: true }) {
    this.checkedCredentials = checked;
  }

  /** Whether a policy has been set. */
  get hasPolicy(): boolean {
    return this.#hasPolicy;
  }

  /** What the policy allows to callers without a credential. Undefined if there is no policy. */
  get anonymousMay(): readonly Operation[] | undefined {
    return this.#anonymousMay;
  }

  /** Whether the policy allows callers without a credential anything. */
  get servesAnonymous(): boolean {
    return this.#anonymousMay !== undefined && this.#anonymousMay.length > 0;
  }

  /** Whether the policy allows somebody to administer the cluster. Administrators' certificates need no rule. */
  get namesAdministrators(): boolean {
    return this.#namesAdministrators;
  }

  /** The entry of the policy that blocks a subject. Undefined if none does. */
  blockOf(subject: Subject): string | undefined {
    return this.#access.blockOf(subject);
  }

  /** The error for a caller that the policy blocks, whatever it asks for. */
  whyBlocked({ subject }: Caller): TailraceError | undefined {
    const entry = this.blockOf(subject);
    if (entry === undefined) return undefined;
    if (subject.name === anonymous.name) return strange(this.checkedCredentials);
    const who = entry.startsWith(serialPrefix)
      ? `the certificate with the serial number ${entry.slice(serialPrefix.length)}`
      : `"${subject.name}"`;
    const words = {
      what: "Cannot serve the request",
      why: `the access policy blocks ${who}`,
      todo: "Ask an administrator of the cluster to unblock it",
    };
    return new TailraceError("denied", words);
  }

  /** Whether the policy blocks a certificate, of a client or a node. */
  blocksCertificate(serialNumber: string): boolean {
    return this.#access.blocksCertificate(serialNumberOf(serialNumber) ?? "");
  }

  /** Replaces the policy. */
  use(policy: Policy): void {
    this.#access.change(policy);
    this.#hasPolicy = true;
    this.#anonymousMay = operationsOf(anonymous.name, policy);
    this.#namesAdministrators = policy.rules.some(({ allow }) => allow.includes("administer"));
    this.onChange();
  }

  /** Whether the caller may do this. */
  allows(call: Called, operation: Operation, stream?: string): boolean {
    const caller = this.#callerOf(call);
    return caller === undefined || this.#access.decide(caller.subject, operation, stream);
  }

  /** Undefined if there is no policy. */
  #callerOf({ caller }: Called): Caller | undefined {
    // Without a caller, the call began when anybody might call the node, or the one that forwarded it.
    return caller ?? (this.#hasPolicy ? stranger : undefined);
  }

  /**
   * @param verb What the caller asked for, if it has another name than the operation.
   * @throws {TailraceError} `denied`: the caller may not do this.
   */
  require(call: Called, operation: Operation, stream?: string, verb?: string): void {
    const why = this.whyNot(call, operation, stream, verb);
    if (why !== undefined) throw why;
  }

  /** The error if the caller may not do this. */
  whyNot(call: Called, operation: Operation, stream: string | undefined, asked?: string): TailraceError | undefined {
    if (this.allows(call, operation, stream)) return undefined;
    if (this.isStarting) return policyUnknown(this.isOnCopy);
    const caller = this.#callerOf(call);
    const blocked = caller && this.whyBlocked(caller);
    if (blocked !== undefined) return blocked;
    const subject = caller?.subject.name ?? "";
    if (subject === anonymous.name) return strange(this.checkedCredentials, stream === undefined ? {} : { stream });
    const verb = asked ?? (operation === "append" ? "append to" : operation);
    const permission = asked === undefined ? "it" : `"${operation}", which that needs,`;
    const what = stream === undefined ? `${verb} the cluster` : `${verb} stream "${stream}"`;
    const { creator, limits } = caller?.subject ?? {};
    const orCreator = creator === undefined ? "" : `, nor to "${creator.name}", who created it`;
    const isMeant = isWithin(limits, operation, stream);
    const words = {
      what: `Cannot ${what}`,
      why: isMeant
        ? `no rule of the access policy allows ${permission} to "${subject}"${orCreator}`
        : `the access token "${subject}" was not created for it`,
      todo: isMeant ? "Ask an administrator of the cluster to allow it" : "Ask its creator for another one",
    };
    return new TailraceError("denied", words, stream === undefined ? {} : { stream });
  }
}
