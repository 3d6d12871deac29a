/**
 * Authorizes subjects according to the policy. An access token has its own permissions plus those of its creator,
 * restricted by the limits that were set when the token was created. The scope of a JWT restricts both it and its tokens.
 * Everything is synchronous, and each policy has its own cache of decisions, so no decision outlives its policy.
 * @module
 */
import { assert } from "../base/assert.ts";
import type { Clock } from "../host/clock.ts";
import { claimsIn, fillTemplate, hasVariable } from "../model/pattern-template.ts";
import { coversStream } from "../model/stream-pattern.ts";
import { withoutTokenSecrets } from "../model/token-secrets.ts";
import { BlockedCallers } from "./blocked-callers.ts";
import { allowsSettings, includedIn, isClusterOperation, type Operation } from "./operations.ts";
import { coversSubject, type Policy, rolePrefix } from "./policy.ts";
import { RecentDecisions } from "./recent-decisions.ts";
import { allRights, commonRights, type Rights, rightsFrom } from "./rights.ts";
import { hasSettingsInScope, isInScope, rightsIn, type Scope, scopeClaim, scopePatternsMax } from "./scope.ts";
import type { Subject } from "./subject.ts";
import { claimOf, type NamedClaims, namedClaims, type UserArea, userAreas } from "./user-rules.ts";

export interface Explanation {
  readonly allowed: boolean;
  /** A sentence that names the rule, or says what is missing. */
  readonly why: string;
  /** Index of the first policy rule that allows the operation. */
  readonly rule?: number;
}

/**
 * A `user` is covered by a rule for each user. A `backend` is no user, even if it has their issuer: unlike them, it may
 * append to the streams of all users, or it may administer.
 */
export type Standing = "user" | "backend" | "other";

/** The access decisions of one policy. Stream operations require `stream`. Cluster operations omit it. */
export class Access {
  readonly namedClaims: NamedClaims;
  readonly #blocked: BlockedCallers;
  readonly #rules: Rules;
  /** Only for subjects with a scope, and rights no larger than a scope, so that the cache of tokens bounds this one. */
  readonly #rights = new WeakMap<Subject, Rights>();
  readonly #userAreas: readonly UserArea[];
  readonly #standings = new WeakMap<Subject, Standing>();

  /** @param clock Lets a long-lived instance drop old decisions before its cache is full. */
  constructor(policy: Policy, clock?: Pick<Clock, "monotonicMs">) {
    this.namedClaims = namedClaims(policy.rules);
    this.#userAreas = userAreas(policy.rules);
    this.#blocked = new BlockedCallers(policy.blocked);
    this.#rules = new Rules(policy, new RecentDecisions(clock));
  }

  /** Whether the subject may perform the operation. */
  decide(subject: Subject, operation: Operation, stream?: string): boolean {
    assertStream(operation, stream);
    if (this.blockOf(subject) !== undefined || !isWithin(subject, operation, stream)) return false;
    if (this.#rules.allow(subject, operation, stream)) return true;
    return subject.creator !== undefined && this.#rules.allow(subject.creator, operation, stream);
  }

  /** Whether a subject that may create the stream may also choose its settings. */
  decideSettings(subject: Subject, stream: string): boolean {
    if (this.decide(subject, "append", stream)) return true;
    if (!scopesOf(subject).every((scope) => hasSettingsInScope(scope, stream))) return false;
    return [subject, subject.creator].some((holder) => holder && this.#rules.allowSettings(holder, stream));
  }

  /** An access token has the standing of its creator. */
  standingOf(subject: Subject): Standing {
    const known = this.#standings.get(subject);
    if (known !== undefined) return known;
    // A scope must not decide: its rules may name all streams, and leave the choice to the issuer.
    const { scope: _, ...holder } = subject.creator ?? subject;
    const areas = this.#userAreas.filter((area) => coversSubject(area.subject, holder.name));
    const standsOut = ({ subject: name, pattern }: UserArea) =>
      this.#rules.allow(holder, "append", pattern) &&
      !this.#rules.allow({ name, roles: [], isAdministrator: false }, "append", pattern);
    const isBackend = this.#rules.allow(holder, "administer") || areas.some(standsOut);
    const standing = isBackend ? "backend" : areas.length > 0 ? "user" : "other";
    this.#standings.set(subject, standing);
    return standing;
  }

  /** Like `decide`, but also returns the reason. Slower. */
  explain(subject: Subject, operation: Operation, stream?: string): Explanation {
    assertStream(operation, stream);
    const entry = this.blockOf(subject);
    if (entry !== undefined) {
      return { allowed: false, why: `The policy blocks ${quoted(entry)}, whatever its rules allow` };
    }
    if (!isWithin(subject, operation, stream)) {
      const why = `The token ${quoted(subject.name)} was not created to ${actionText(operation, stream)}`;
      return { allowed: false, why };
    }
    const own = this.#rules.explain(subject, operation, stream);
    if (own.allowed || subject.creator === undefined) return own;
    const creators = this.#rules.explain(subject.creator, operation, stream);
    return { ...creators, why: `${creators.why}. ${quoted(subject.creator.name)} created ${quoted(subject.name)}` };
  }

  /** All that `decide` allows the subject. */
  rightsOf(subject: Subject): Rights {
    if (this.blockOf(subject) !== undefined) return new Map();
    const known = this.#rights.get(subject);
    if (known !== undefined) return known;
    const { creator } = subject;
    const holders = creator === undefined ? [subject] : [subject, creator];
    const granted = rightsFrom((operation) => holders.flatMap((holder) => this.#rules.patternsOf(holder, operation)));
    const rights = scopesOf(subject).map(rightsIn).reduce(commonRights, granted);
    const isSmall = [...rights.values()].every(({ length }) => length <= scopePatternsMax);
    if (subject.scope !== undefined && isSmall) this.#rights.set(subject, rights);
    return rights;
  }

  /**
   * Says why a rule that is meant for the subject doesn't allow a denied request, in words that may be shown to it.
   * Undefined if there is no such rule.
   */
  nearMiss(subject: Subject, operation: Operation, stream = ""): string | undefined {
    return this.#rules.nearMiss(subject.creator ?? subject, operation, stream);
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

/** One operation and one stream pattern that a rule allows. */
interface Grant {
  /** Index of the rule in the policy. */
  readonly rule: number;
  readonly subject: string;
  readonly operation: Operation;
  /** May have variables. Empty for a cluster operation. */
  readonly pattern: string;
  readonly requireScope: boolean;
}

/** Evaluates the rules of a policy. Administrators need no rule. */
class Rules {
  readonly #recent: RecentDecisions;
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

  constructor({ roles, rules }: Policy, recent: RecentDecisions) {
    this.#recent = recent;
    this.#rules = rules;
    for (const [rule, { subject, allow, streams, requireScope = false }] of rules.entries()) {
      const grants = this.#grants.get(subject) ?? [];
      this.#grants.set(subject, grants);
      for (const operation of new Set(allow.flatMap(includedIn))) {
        const patterns = isClusterOperation(operation) ? [""] : streams;
        for (const pattern of patterns) grants.push({ rule, subject, operation, pattern, requireScope });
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
    const allowed = this.#firstGrant(subject, operation, stream) !== undefined;
    this.#recent.add(key, allowed);
    return allowed;
  }

  allowSettings(subject: Subject, stream: string): boolean {
    if (subject.isAdministrator) return true;
    return this.#grantsOf(subject, "create")
      .filter(({ rule }) => allowsSettings(this.#rules[rule]?.allow ?? []))
      .some((grant) => !lacksScope(subject, grant) && covers(subject, grant, stream));
  }

  /** The subject's cache key. JSON is self-delimiting, so no crafted name can collide with another. */
  #keyOf(subject: Subject): string {
    const known = this.#keys.get(subject);
    if (known !== undefined) return known;
    const roles = subject.roles.filter((role) => this.#grants.has(rolePrefix + role));
    const key = JSON.stringify([subject.name, subject.scope !== undefined, subject.claims, ...roles]);
    this.#keys.set(subject, key);
    return key;
  }

  explain(subject: Subject, operation: Operation, stream = ""): Explanation {
    if (subject.isAdministrator) {
      return { allowed: true, why: `${quoted(subject.name)} is an administrator, who may do everything` };
    }
    const grant = this.#firstGrant(subject, operation, stream);
    if (grant !== undefined) {
      const why = `rules[${grant.rule}] allows ${quoted(grant.subject)} to ${actionText(operation, grant.pattern)}`;
      return { allowed: true, why, rule: grant.rule };
    }
    const names = this.#namesOf(subject);
    const rules = this.#rules.flatMap(({ subject: named }, at) => (names.includes(named) ? [`rules[${at}]`] : []));
    const others =
      rules.length === 0
        ? "No rule applies to this subject"
        : `Rules for this subject: ${rules.slice(0, 10).join(", ")}`;
    const missing = `No rule allows ${quoted(subject.name)} to ${actionText(operation, stream)}`;
    const sentences = [missing, this.nearMiss(subject, operation, stream), others];
    return { allowed: false, why: sentences.filter((sentence) => sentence !== undefined).join(". ") };
  }

  nearMiss(subject: Subject, operation: Operation, stream: string): string | undefined {
    const grants = this.#grantsOf(subject, operation);
    if (grants.some((grant) => lacksScope(subject, grant) && covers(subject, grant, stream))) {
      return `The policy allows this only with a JWT that has a scope (claim "${scopeClaim}")`;
    }
    const near = grants.find(
      ({ pattern }) => hasVariable(pattern) && stream.startsWith(pattern.slice(0, pattern.indexOf("{"))),
    );
    if (near === undefined) return undefined;
    const own = patternFor(subject, near);
    if (own !== undefined) return `For this caller, ${quoted(near.pattern)} stands for ${quoted(own)}`;
    const missing = claimsIn(near.pattern).find((claim) => claimOf(subject, near.subject, claim) === undefined);
    return missing === undefined
      ? `For this caller, ${quoted(near.pattern)} is longer than the name of a stream can be`
      : `${quoted(near.pattern)} needs the claim ${quoted(missing)} as a string, which this caller lacks`;
  }

  patternsOf(subject: Subject, operation: Operation): readonly string[] {
    if (subject.isAdministrator) return allRights.get(operation) ?? [];
    return this.#grantsOf(subject, operation)
      .filter((grant) => !lacksScope(subject, grant))
      .flatMap((grant) => patternFor(subject, grant) ?? []);
  }

  /** The first grant, in rule order, that allows the request. */
  #firstGrant(subject: Subject, operation: Operation, stream: string): Grant | undefined {
    return this.#grantsOf(subject, operation)
      .filter((grant) => !lacksScope(subject, grant) && covers(subject, grant, stream))
      .sort((one, other) => one.rule - other.rule)[0];
  }

  #grantsOf(subject: Subject, operation: Operation): readonly Grant[] {
    return this.#namesOf(subject)
      .flatMap((name) => this.#grants.get(name) ?? [])
      .filter((grant) => grant.operation === operation);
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

/** Whether the subject's credential permits a request, whatever the policy allows. */
export function isWithin(subject: Subject, operation: Operation, stream: string | undefined): boolean {
  return scopesOf(subject).every((scope) => isInScope(scope, operation, stream));
}

function scopesOf({ scope, limits, creator }: Subject): Scope[] {
  return [scope, limits && [limits], creator?.scope].filter((each) => each !== undefined);
}

/** The streams that a grant gives to a subject. Undefined if the subject lacks a claim that the pattern needs. */
function patternFor(subject: Subject, grant: Grant): string | undefined {
  return fillTemplate(grant.pattern, (claim) => claimOf(subject, grant.subject, claim));
}

function covers(subject: Subject, grant: Grant, stream: string): boolean {
  const pattern = patternFor(subject, grant);
  return pattern !== undefined && coversStream(pattern, stream);
}

function lacksScope({ scope }: Subject, { requireScope }: Grant): boolean {
  return requireScope && scope === undefined;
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
