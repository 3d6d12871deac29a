/**
 * Enforces the access policy: each handler calls `require` for every operation that it performs.
 * @module
 */
import { Access, isWithin } from "../../access/access.ts";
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
  #access = new Access(noPolicy);
  #anonymousMay: readonly Operation[] | undefined;
  #namesAdministrators = false;
  /** Called after each change of the policy. */
  onChange: () => void = () => {};

  constructor(checked: CheckedCredentials = { certificates: true, tokens: true }) {
    this.checkedCredentials = checked;
  }

  /** Whether a policy has been set. */
  get hasPolicy(): boolean {
    return this.#anonymousMay !== undefined;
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
    return new TailraceError("denied", {
      what: "Cannot serve the request",
      why: `the access policy blocks ${who}`,
      todo: "Ask an administrator of the cluster to unblock it",
    });
  }

  /** Whether the policy blocks a certificate, of a client or a node. */
  blocksCertificate(serialNumber: string): boolean {
    return this.#access.blocksCertificate(serialNumberOf(serialNumber) ?? "");
  }

  use(policy: Policy): void {
    this.#access = new Access(policy);
    this.#anonymousMay = operationsOf(anonymous.name, policy);
    this.#namesAdministrators = policy.rules.some(({ allow }) => allow.includes("administer"));
    this.onChange();
  }

  allows(call: Called, operation: Operation, stream?: string): boolean {
    const caller = this.#callerOf(call);
    return caller === undefined || this.#access.decide(caller.subject, operation, stream);
  }

  /**
   * The caller whose permissions apply. Undefined if the node allows everything: it has no authentication and no
   * policy.
   */
  #callerOf({ caller }: Called): Caller | undefined {
    // A call has no caller if it began while this node, or the forwarding node, allowed everything. If a policy exists
    // by now, the call counts as anonymous.
    return caller ?? (this.hasPolicy ? anonymousCaller : undefined);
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
    const caller = this.#callerOf(call);
    if (caller === undefined || this.allows(call, operation, stream)) return undefined;
    if (this.isStarting) return policyUnknown(this.isOnCopy);
    const blocked = this.whyBlocked(caller);
    if (blocked !== undefined) return blocked;
    const { name, creator, limits } = caller.subject;
    const facts = stream === undefined ? {} : { stream };
    if (name === anonymous.name) return noCredential(this.checkedCredentials, facts);
    const verb = asked ?? (operation === "append" ? "append to" : operation);
    const what = stream === undefined ? `Cannot ${verb} the cluster` : `Cannot ${verb} stream "${stream}"`;
    if (!isWithin(limits, operation, stream)) {
      const why = `the access token "${name}" was not created for this operation`;
      return new TailraceError("denied", { what, why, todo: "Ask the token's creator for another one" }, facts);
    }
    const orCreator = creator === undefined ? "" : ` or to its creator "${creator.name}"`;
    const why = `no rule of the access policy grants "${operation}" to "${name}"${orCreator}`;
    return new TailraceError("denied", { what, why, todo: "Ask an administrator of the cluster to allow it" }, facts);
  }
}
