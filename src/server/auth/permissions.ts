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
import { anonymousCaller, type CheckedCredentials, noCredential, policyUnknown } from "./callers.ts";

type Called = Pick<Call, "caller">;

export class Permissions {
  readonly checkedCredentials: CheckedCredentials;
  /** True during startup. The node may not have the latest policy yet, so denials are reported as retryable. */
  isStarting = false;
  /** True if the node doesn't join its cluster, because its data folder is a copy. */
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

  /** The operations that the policy allows without a credential. Undefined if there is no policy. */
  get anonymousMay(): readonly Operation[] | undefined {
    return this.#anonymousMay;
  }

  /** Whether the policy allows any operation without a credential. */
  get servesAnonymous(): boolean {
    return this.#anonymousMay !== undefined && this.#anonymousMay.length > 0;
  }

  /** Whether any rule allows administering the cluster. Administrator certificates need no rule. */
  get namesAdministrators(): boolean {
    return this.#namesAdministrators;
  }

  /** The entry of the policy that blocks a subject. Undefined if the subject is not blocked. */
  blockOf(subject: Subject): string | undefined {
    return this.#access.blockOf(subject);
  }

  /** The error for a caller that the policy blocks, regardless of the operation. */
  whyBlocked({ subject }: Caller): TailraceError | undefined {
    const entry = this.blockOf(subject);
    if (entry === undefined) return undefined;
    if (subject.name === anonymous.name) return noCredential(this.checkedCredentials);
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

  use(policy: Policy): void {
    this.#access.change(policy);
    this.#hasPolicy = true;
    this.#anonymousMay = operationsOf(anonymous.name, policy);
    this.#namesAdministrators = policy.rules.some(({ allow }) => allow.includes("administer"));
    this.onChange();
  }

  allows(call: Called, operation: Operation, stream?: string): boolean {
    const caller = this.#callerOf(call);
    return caller === undefined || this.#access.decide(caller.subject, operation, stream);
  }

  /** Undefined if the node is open. */
  #callerOf({ caller }: Called): Caller | undefined {
    // A call has no caller if it began while this node, or the forwarding node, was open.
    return caller ?? (this.#hasPolicy ? anonymousCaller : undefined);
  }

  /**
   * @param verb The action to name in the error, if it differs from the operation.
   * @throws {TailraceError} `denied`
   */
  require(call: Called, operation: Operation, stream?: string, verb?: string): void {
    const why = this.whyNot(call, operation, stream, verb);
    if (why !== undefined) throw why;
  }

  /** The error if the caller lacks the permission. */
  whyNot(call: Called, operation: Operation, stream: string | undefined, asked?: string): TailraceError | undefined {
    if (this.allows(call, operation, stream)) return undefined;
    if (this.isStarting) return policyUnknown(this.isOnCopy);
    const caller = this.#callerOf(call);
    const blocked = caller && this.whyBlocked(caller);
    if (blocked !== undefined) return blocked;
    const subject = caller?.subject.name ?? "";
    if (subject === anonymous.name)
      return noCredential(this.checkedCredentials, stream === undefined ? {} : { stream });
    const verb = asked ?? (operation === "append" ? "append to" : operation);
    const permission = asked === undefined ? "it" : `"${operation}", which that needs,`;
    const what = stream === undefined ? `${verb} the cluster` : `${verb} stream "${stream}"`;
    const { creator, limits } = caller?.subject ?? {};
    const orCreator = creator === undefined ? "" : `, nor to "${creator.name}", who created it`;
    const isInScope = isWithin(limits, operation, stream);
    const words = {
      what: `Cannot ${what}`,
      why: isInScope
        ? `no rule of the access policy allows ${permission} to "${subject}"${orCreator}`
        : `the access token "${subject}" was not created for this operation`,
      todo: isInScope ? "Ask an administrator of the cluster to allow it" : "Ask its creator for another one",
    };
    return new TailraceError("denied", words, stream === undefined ? {} : { stream });
  }
}
