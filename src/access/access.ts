/**
 * Authorizes subjects according to the policy. An access token has its own permissions plus those of its creator,
 * restricted by the limits that were set when the token was created.
 * casbin evaluates the rules. This module passes casbin every name that a rule could use for the subject (its own name,
 * matching patterns and roles), and caches the decisions. Everything is synchronous, and each policy has its own cache,
 * so no decision outlives its policy.
 * @module
 */
import { type Assertion, Enforcer, newModelFromString } from "casbin";
import { assert, present } from "../base/assert.ts";
import { coversStream } from "../base/stream-pattern.ts";
import { withoutTokenSecrets } from "../base/token-secrets.ts";
import { BlockedCallers } from "./blocked-callers.ts";
import { includedIn, isClusterOperation, type Operation } from "./operations.ts";
import { coversSubject, type Policy, rolePrefix } from "./policy.ts";
import { RecentDecisions } from "./recent-decisions.ts";
import type { Subject, SubjectLimits } from "./subject.ts";

export interface Explanation {
  readonly allowed: boolean;
  /** A sentence that names the rule, or says what is missing. */
  readonly why: string;
  /** Index of the first policy rule that allows the operation. */
  readonly rule?: number;
}

/** The access decisions of one policy. Stream operations require `stream`. Cluster operations omit it. */
export class Access {
  readonly #blocked: BlockedCallers;
  readonly #rules: Rules;

  constructor(policy: Policy) {
    this.#blocked = new BlockedCallers(policy.blocked);
    this.#rules = new Rules(policy);
  }

  /** Whether the subject may perform the operation. */
  decide(subject: Subject, operation: Operation, stream?: string): boolean {
    assertStream(operation, stream);
    if (this.blockOf(subject) !== undefined || !isWithin(subject.limits, operation, stream)) return false;
    if (this.#rules.allow(subject, operation, stream)) return true;
    return subject.creator !== undefined && this.#rules.allow(subject.creator, operation, stream);
  }

  /** Like `decide`, but also returns the reason. Slower. */
  explain(subject: Subject, operation: Operation, stream?: string): Explanation {
    assertStream(operation, stream);
    const entry = this.blockOf(subject);
    if (entry !== undefined) {
      return { allowed: false, why: `The policy blocks ${quoted(entry)}, whatever its rules allow` };
    }
    if (!isWithin(subject.limits, operation, stream)) {
      const why = `The token ${quoted(subject.name)} was not created to ${actionText(operation, stream)}`;
      return { allowed: false, why };
    }
    const own = this.#rules.explain(subject, operation, stream);
    if (own.allowed || subject.creator === undefined) return own;
    const creators = this.#rules.explain(subject.creator, operation, stream);
    return { ...creators, why: `${creators.why}. ${quoted(subject.creator.name)} created ${quoted(subject.name)}` };
  }

  /** The policy's `blocked` entry that matches the subject. Undefined if the subject is not blocked. */
  blockOf(subject: Subject): string | undefined {
    return this.#blocked.entryFor(subject);
  }

  /** @param serialNumber As `serialNumberOf()` returns it. */
  blocksCertificate(serialNumber: string): boolean {
    return this.#blocked.hasCertificate(serialNumber);
  }
}

/**
 * casbin's model. `r.subjects` lists every name that a rule could use for the caller. User input is passed only as
 * values, and never becomes part of an expression.
 */
export const model = `
[request_definition]
r = subjects, operation, stream

[policy_definition]
p = subject, operation, stream, rule

[policy_effect]
e = some(where (p.eft == allow))

[matchers]
m = isOneOf(p.subject, r.subjects) && p.operation == r.operation && covers(p.stream, r.stream)
`;

/** A policy line in casbin's terms: subject, operation, stream pattern, and the index of the rule. */
type Grant = [subject: string, operation: Operation, stream: string, rule: string];

class PolicyEnforcer extends Enforcer {
  /** The grants that the next decision evaluates. */
  readonly grants: Assertion;

  constructor() {
    super();
    this.fm.addFunction("isOneOf", (name: string, names: readonly string[]) => names.includes(name));
    this.fm.addFunction("covers", coversStream);
    const parsed = newModelFromString(model);
    this.setModel(parsed);
    this.grants = present(parsed.model.get("p")?.get("p"), "the model defines a policy");
  }
}

/** Evaluates the rules of a policy. Administrators need no rule. */
class Rules {
  readonly #enforcer = new PolicyEnforcer();
  readonly #recent = new RecentDecisions();
  readonly #keys = new WeakMap<Subject, string>();
  readonly #rules: Policy["rules"];
  /** The grants, keyed by the subject of the rule that they come from. */
  readonly #grants = new Map<string, Grant[]>();
  /**
   * Maps each subject pattern in the policy to the names that rules use for it: the pattern itself, and the roles that
   * list the pattern as a member.
   */
  readonly #names = new Map<string, Set<string>>();
  readonly #wildcards: readonly string[];

  constructor({ roles, rules }: Policy) {
    this.#rules = rules;
    for (const [at, { subject, allow, streams }] of rules.entries()) {
      const grants = this.#grants.get(subject) ?? [];
      this.#grants.set(subject, grants);
      for (const operation of new Set(allow.flatMap(includedIn))) {
        const patterns = isClusterOperation(operation) ? [""] : streams;
        for (const pattern of patterns) grants.push([subject, operation, pattern, String(at)]);
      }
      if (!subject.startsWith(rolePrefix)) this.#addName(subject, subject);
    }
    for (const [role, members] of roles) {
      for (const member of members) this.#addName(member, rolePrefix + role);
    }
    this.#wildcards = [...this.#names.keys()].filter((pattern) => pattern.includes("*"));
  }

  allow(subject: Subject, operation: Operation, stream = ""): boolean {
    if (subject.isAdministrator) return true;
    const key = `${this.#keyOf(subject)}${operation} ${stream}`;
    const known = this.#recent.get(key);
    if (known !== undefined) return known;
    const [allowed] = this.#evaluate(subject, operation, stream);
    this.#recent.add(key, allowed);
    return allowed;
  }

  /** The subject's cache key. JSON is self-delimiting, so no crafted name can collide with another. */
  #keyOf(subject: Subject): string {
    const known = this.#keys.get(subject);
    if (known !== undefined) return known;
    const roles = subject.roles.filter((role) => this.#grants.has(rolePrefix + role));
    const key = JSON.stringify([subject.name, ...roles]);
    this.#keys.set(subject, key);
    return key;
  }

  explain(subject: Subject, operation: Operation, stream = ""): Explanation {
    if (subject.isAdministrator) {
      return { allowed: true, why: `${quoted(subject.name)} is an administrator, who may do everything` };
    }
    const [allowed, grant] = this.#evaluate(subject, operation, stream);
    if (allowed) {
      const rule = Number(grant[3]);
      return {
        allowed,
        why: `rules[${rule}] allows ${quoted(grant[0] ?? "")} to ${actionText(operation, grant[2])}`,
        rule,
      };
    }
    const names = this.#namesOf(subject);
    const rules = this.#rules.flatMap(({ subject: named }, at) => (names.includes(named) ? [`rules[${at}]`] : []));
    const others =
      rules.length === 0
        ? "No rule applies to this subject"
        : `Rules for this subject: ${rules.slice(0, 10).join(", ")}`;
    return {
      allowed,
      why: `No rule allows ${quoted(subject.name)} to ${actionText(operation, stream)}. ${others}`,
    };
  }

  /**
   * Evaluates only the grants for the subject's names, in rule order. The other grants can't match, and evaluating one
   * costs over 1 µs.
   */
  #evaluate(subject: Subject, operation: Operation, stream: string): [allowed: boolean, grant: readonly string[]] {
    const names = this.#namesOf(subject);
    this.#enforcer.grants.policy = names
      .flatMap((name) => this.#grants.get(name) ?? [])
      .filter((grant) => grant[1] === operation)
      .sort((one, other) => Number(one[3]) - Number(other[3]));
    return this.#enforcer.enforceExSync(names, operation, stream);
  }

  /** The names that rules use for a subject: the patterns that match its name, and its roles. */
  #namesOf({ name, roles }: Subject): readonly string[] {
    const patterns = [name, ...this.#wildcards].filter((pattern) => coversSubject(pattern, name));
    const names = patterns.flatMap((pattern) => [...(this.#names.get(pattern) ?? [])]);
    return [...new Set([...names, ...roles.map((role) => rolePrefix + role)])].filter((each) => this.#grants.has(each));
  }

  #addName(pattern: string, name: string): void {
    const names = this.#names.get(pattern) ?? new Set();
    this.#names.set(pattern, names.add(name));
  }
}

/** Whether a request is within the limits of an access token. Always true without limits. */
export function isWithin(limits: SubjectLimits | undefined, operation: Operation, stream: string | undefined): boolean {
  if (limits === undefined) return true;
  if (!limits.operations.some((own) => own === operation || includedIn(own).includes(operation))) return false;
  return stream === undefined || limits.streams.some((pattern) => coversStream(pattern, stream));
}

function assertStream(operation: Operation, stream: string | undefined): void {
  assert(
    isClusterOperation(operation) === (stream === undefined),
    `${operation} has a stream if and only if it is a stream operation`,
  );
}

/** Describes an action for a message, such as `read "orders/eu"`. */
function actionText(operation: Operation, stream = ""): string {
  return isClusterOperation(operation) ? `${operation} the cluster` : `${operation} ${quoted(stream)}`;
}

function quoted(text: string): string {
  return JSON.stringify(withoutTokenSecrets(text).slice(0, 255));
}
