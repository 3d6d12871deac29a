/**
 * Enforces the access policy: the pipeline calls `require` with the permission that an operation declares.
 * @module
 */

import { Access, isWithin, type Standing } from "../../../access/access.ts";
import { anonymousCaller, type Caller } from "../../../access/caller.ts";
import type { Operation } from "../../../access/operations.ts";
import { noPolicy, operationsOf, type Policy } from "../../../access/policy.ts";
import { allRights, commonRights, type Rights } from "../../../access/rights.ts";
import { serialNumberOf, serialPrefix } from "../../../access/serial-number.ts";
import { anonymous, nodeItself, type Subject } from "../../../access/subject.ts";
import type { NamedClaims } from "../../../access/user-rules.ts";
import type { Clock } from "../../../host/clock.ts";
import { TailraceError } from "../../../model/errors.ts";
import type { StreamSettings } from "../../../model/stream-settings.ts";
import type { Call } from "../call/call.ts";
import { type CheckedCredentials, noCredential, policyUnknown } from "./caller-errors.ts";

type Called = Pick<Call, "caller">;

/** How errors name an operation, if not by its own name. */
const verbs: Partial<Record<Operation, string>> = { append: "append to", contribute: "append to", view: "read" };
/** How errors name the missing grant, if not by the operation. */
const grantNames: Partial<Record<Operation, string>> = { contribute: '"append"', view: '"view" or "read"' };

/**
 * A node's knowledge of its cluster's policy. Until it is `current`, every denial is an error that clients retry.
 * - `none`: there may be a policy that the node can't read yet. Nothing is allowed.
 * - `stored`: the node has the last policy on its disk, but may have missed changes. Operators need the status of a
 *   cluster that has no leader, so that policy decides who may `observe`. Everything else must wait.
 * - `current`: the node has caught up with a leader, and follows its changes.
 */
export type PolicyKnowledge = "none" | "stored" | "current";

export class Permissions {
  readonly checkedCredentials: CheckedCredentials;
  /** True if the node doesn't join its cluster, because its data folder is a copy. */
  isOnCopy = false;
  readonly #clock: Clock | undefined;
  #access: Access;
  /** A newer policy that is in the node's log, and not known to be committed. */
  #pending: Access | undefined;
  #knowledge: PolicyKnowledge = "current";
  #changes = 0;
  #anonymousMay: readonly Operation[] | undefined;
  #namesAdministrators = false;
  /** Called after each change of the policy. */
  onChange: () => void = () => {};

  constructor(checked: CheckedCredentials = { certificates: true, tokens: true }, clock?: Clock) {
    this.checkedCredentials = checked;
    this.#clock = clock;
    this.#access = new Access(noPolicy, clock);
  }

  get knowledge(): PolicyKnowledge {
    return this.#knowledge;
  }

  /** Increases whenever a decision may have changed. */
  get changes(): number {
    return this.#changes;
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

  get deniesAnonymousAppends(): boolean {
    const may = this.#anonymousMay;
    return may !== undefined && !may.includes("append") && !may.includes("contribute");
  }

  /** Whether any rule allows administering the cluster. Administrator certificates need no rule. */
  get namesAdministrators(): boolean {
    return this.#namesAdministrators;
  }

  get namedClaims(): NamedClaims {
    return this.#access.namedClaims;
  }

  /** The entry of the policy that blocks a subject. Undefined if the subject is not blocked. */
  blockOf(subject: Subject): string | undefined {
    return this.#access.blockOf(subject);
  }

  standingOf(subject: Subject): Standing {
    return this.#access.standingOf(subject);
  }

  /** The error for a caller that the policy blocks, regardless of the operation. */
  whyBlocked({ subject }: Caller): TailraceError | undefined {
    if (this.#knowledge === "none") return policyUnknown(this.isOnCopy);
    const entry = this.blockOf(subject);
    if (entry === undefined) return undefined;
    if (this.#knowledge === "stored") return policyUnknown(this.isOnCopy);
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

  /** @param policy Undefined if there is none. */
  use(policy: Policy | undefined): void {
    this.#access = new Access(policy ?? noPolicy, this.#clock);
    this.#anonymousMay = policy && operationsOf(anonymous.name, policy);
    this.#namesAdministrators = policy?.rules.some(({ allow }) => allow.includes("administer")) ?? false;
    this.#changes++;
    this.onChange();
  }

  /**
   * Sets or clears the pending policy. Calls that it would deny are told to try again: a leader that failed may have
   * committed and acknowledged it.
   */
  expect(policy: Policy | undefined): void {
    this.#pending = policy && new Access(policy, this.#clock);
    this.#changes++;
    // Open watches have left out the streams that it denied.
    if (policy === undefined) this.onChange();
  }

  know(knowledge: PolicyKnowledge): void {
    if (knowledge === this.#knowledge) return;
    this.#knowledge = knowledge;
    this.#changes++;
  }

  allows(call: Called, operation: Operation, stream?: string): boolean {
    const caller = this.#callerOf(call);
    if (caller !== undefined && !this.#access.decide(caller.subject, operation, stream)) return false;
    return this.#isCertain(caller?.subject ?? anonymous, operation, stream);
  }

  /** Whether the node knows enough to carry out an operation that its policy allows. */
  #isCertain(subject: Subject, operation: Operation, stream: string | undefined): boolean {
    if (this.#knowledge !== "current") return this.#servesEarly(subject, operation);
    return this.#pending?.decide(subject, operation, stream) ?? true;
  }

  /** Whether an operation is served before the node has caught up with a leader. */
  #servesEarly(subject: Subject, operation: Operation): boolean {
    if (this.#knowledge === "none") return false;
    if (operation === "observe" || subject.name === nodeItself.name) return true;
    return operation === "administer" && !this.hasPolicy;
  }

  /** All that `allows` is true for. */
  rightsOf(call: Called): Rights {
    const caller = this.#callerOf(call);
    const subject = caller?.subject ?? anonymous;
    const rights = caller === undefined ? allRights : this.#access.rightsOf(subject);
    if (this.#knowledge !== "current") {
      return new Map([...rights].filter(([operation]) => this.#servesEarly(subject, operation)));
    }
    return this.#pending === undefined ? rights : commonRights(rights, this.#pending.rightsOf(subject));
  }

  /**
   * For a list that leaves out what the caller may not see. Otherwise it would be empty, with no sign of why.
   * @throws {TailraceError} `not_ready`
   */
  requireCurrent(): void {
    if (this.#knowledge !== "current") throw policyUnknown(this.isOnCopy);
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
   * Checks a permission now, and again whenever the call has waited: see `Call.authorize`.
   * @param verb The action to name in the error, if it differs from the operation.
   * @throws {TailraceError} `denied`
   */
  require(call: Call, operation: Operation, stream?: string, verb?: string): void {
    const why = this.whyNot(call, operation, stream, verb);
    if (why !== undefined) throw why;
    // One call may run an operation many times.
    if (call.needs.some((need) => need.operation === operation && need.stream === stream)) return;
    call.needs.push({ operation, stream, verb, checkedAt: this.#changes });
  }

  /** The caller, if the policy denies it `append`. Unlike `allows`, this doesn't change while the node is cut off. */
  contributorOf(call: Called, stream: string): Subject | undefined {
    const subject = this.#callerOf(call)?.subject;
    return subject && !this.#access.decide(subject, "append", stream) ? subject : undefined;
  }

  /** The error if a caller who may create a stream may not give it these settings. Anyone may name the content type. */
  whyNotSettings(call: Called, stream: string, settings: Partial<StreamSettings>): TailraceError | undefined {
    const subject = this.#callerOf(call)?.subject;
    if (subject === undefined || Object.keys(settings).every((name) => name === "contentType")) return undefined;
    if (this.#access.decideSettings(subject, stream)) {
      return this.#pending?.decideSettings(subject, stream) === false ? policyUnknown(this.isOnCopy) : undefined;
    }
    const words = {
      what: `Cannot choose the lifetime or settings of stream "${stream}"`,
      why: `"${subject.name}" has "create" with "contribute", which allows only the defaults`,
      todo: 'Leave out all settings except the content type, or ask for the permission "append"',
    };
    return new TailraceError("denied", words, { stream });
  }

  /** The error if the caller lacks the permission. */
  whyNot(call: Called, operation: Operation, stream: string | undefined, asked?: string): TailraceError | undefined {
    if (this.allows(call, operation, stream)) return undefined;
    const caller = this.#callerOf(call);
    const isDenied = caller !== undefined && !this.#access.decide(caller.subject, operation, stream);
    if (!isDenied || this.#knowledge !== "current") return policyUnknown(this.isOnCopy);
    const blocked = this.whyBlocked(caller);
    if (blocked !== undefined) return blocked;
    const { name, creator } = caller.subject;
    const facts = stream === undefined ? {} : { stream };
    if (name === anonymous.name) return noCredential(this.checkedCredentials, facts);
    const verb = asked ?? verbs[operation] ?? operation;
    const what = stream === undefined ? `Cannot ${verb} the cluster` : `Cannot ${verb} stream "${stream}"`;
    const granted = grantNames[operation] ?? `"${operation}"`;
    if (!isWithin(caller.subject, operation, stream)) {
      const why =
        creator === undefined
          ? `the scope of the token of "${name}" doesn't include this operation${stream === undefined ? "" : " on this stream"}`
          : `the access token "${name}" was not created for this operation`;
      const todo = `Ask the token's creator for another one with ${granted}`;
      return new TailraceError("denied", { what, why, todo }, facts);
    }
    const orCreator = creator === undefined ? "" : ` or to its creator "${creator.name}"`;
    const why = `no rule of the access policy grants ${granted} to "${name}"${orCreator}`;
    const todo =
      this.#access.nearMiss(caller.subject, operation, stream) ?? "Ask an administrator of the cluster to allow it";
    return new TailraceError("denied", { what, why, todo }, facts);
  }
}
