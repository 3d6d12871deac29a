/**
 * Rules whose patterns have variables, and the check that they keep different users apart.
 * @module
 */
import { invalidField } from "../model/errors.ts";
import { claimsIn, hasVariable, segmentsOf } from "../model/pattern-template.ts";
import { shown } from "./json-fields.ts";
import type { Rule } from "./rule.ts";
import type { Subject } from "./subject.ts";

/** For each issuer, the claims besides `sub` that its rules need. A subject carries no others. */
export type NamedClaims = ReadonlyMap<string, ReadonlySet<string>>;

/** A pattern with variables. */
interface Template {
  readonly text: string;
  readonly segments: readonly string[];
  readonly issuer: string;
  /** Index of the rule in the policy. */
  readonly rule: number;
}

/**
 * Checks that each rule with variables names one issuer, and that its users can't meet those of another such rule
 * without consent.
 * @throws {TailraceError} `invalid_field`
 */
export function checkUserRules(rules: readonly Rule[]): void {
  const templates = templatesOf(rules);
  for (const [at, one] of templates.entries()) {
    for (const other of templates.slice(0, at)) {
      checkIssuers(one, other);
      if (rules[one.rule]?.allowOverlap || rules[other.rule]?.allowOverlap || !canMeet(one, other)) continue;
      const users =
        one.issuer === other.issuer
          ? "unrelated users"
          : `users of the issuers ${shown(one.issuer)} and ${shown(other.issuer)}`;
      throw invalidField(
        `rules[${one.rule}].streams`,
        `${shown(one.text)} and ${shown(other.text)} of rules[${other.rule}] could give ${users} the same streams`,
        'Give each a prefix of its own. If they are meant to share, add --allow-overlap, or "allowOverlap": true in a file',
      );
    }
  }
}

/** The streams of all users of a rule for each user. */
export interface UserArea {
  readonly subject: string;
  /** Without variables. */
  readonly pattern: string;
}

/** A rule is for each user if it has a variable, or leaves it to the scopes of a whole issuer. */
export function userAreas(rules: readonly Rule[]): UserArea[] {
  return rules
    .filter(({ subject }) => /^jwt:.*\*$/.test(subject))
    .flatMap(({ subject, streams, requireScope }) =>
      streams
        .filter((text) => requireScope || hasVariable(text))
        .map((text) => ({ subject, pattern: text.replace(/\{.*/, "*") })),
    );
}

export function namedClaims(rules: readonly Rule[]): NamedClaims {
  const named = new Map<string, Set<string>>();
  for (const { text, issuer } of templatesOf(rules)) {
    for (const claim of claimsIn(text)) {
      if (claim !== "sub") named.set(issuer, (named.get(issuer) ?? new Set<string>()).add(claim));
    }
  }
  return named;
}

/**
 * The value of a variable. `sub` is part of the subject's name, so stored subjects have it too.
 * @param ruleSubject `jwt:ISSUER:*`, which covers the subject.
 */
export function claimOf({ name, claims = {} }: Subject, ruleSubject: string, claim: string): string | undefined {
  if (claim === "sub") return name.slice(ruleSubject.length - 1);
  return Object.hasOwn(claims, claim) ? claims[claim] : undefined;
}

function templatesOf(rules: readonly Rule[]): Template[] {
  return rules.flatMap(({ subject, streams }, rule) =>
    streams.filter(hasVariable).map((text) => {
      const issuer = /^jwt:(?!https?:\*)([^*]+):\*$/.exec(subject)?.[1];
      if (issuer !== undefined) return { text, segments: segmentsOf(text), issuer, rule };
      throw invalidField(
        `rules[${rule}].subject`,
        `${shown(text)} has a variable, but ${shown(subject)} doesn't stand for the users of one issuer`,
        'Write jwt:ISSUER:*, with the "iss" of their tokens',
      );
    }),
  );
}

/** The rule for an issuer "a" would also cover the subjects of an issuer "a:b", and use their claims. */
function checkIssuers(one: Template, other: Template): void {
  if (!one.issuer.startsWith(`${other.issuer}:`) && !other.issuer.startsWith(`${one.issuer}:`)) return;
  const why = `the subjects of the issuers ${shown(one.issuer)} and ${shown(other.issuer)} can't be told apart`;
  throw invalidField(`rules[${one.rule}].subject`, why, 'Write jwt:ISSUER:*, with the whole "iss" of the tokens');
}

/**
 * Whether the templates can cover the same stream for callers who have nothing in common. That is not the case for
 * `orgs/{claim.org}/*` and `orgs/{claim.org}/{sub}/*` of one issuer, which meet only within an organization.
 */
function canMeet(one: Template, other: Template): boolean {
  const isSameIssuer = one.issuer === other.issuer;
  let isCoincidence = !isSameIssuer;
  for (let at = 0; ; at++) {
    const [a, b] = [one.segments[at], other.segments[at]];
    if (a === undefined || b === undefined) return a === b && isCoincidence;
    if (a === "*" || b === "*") return isCoincidence;
    if (isSameIssuer && a === "{sub}" && b === "{sub}") return false;
    if (hasVariable(a) || hasVariable(b)) isCoincidence ||= a !== b;
    else if (!coversSegment(a, b) && !coversSegment(b, a)) return false;
    if (a.endsWith("*") || b.endsWith("*")) return isCoincidence;
  }
}

function coversSegment(segment: string, other: string): boolean {
  return segment.endsWith("*") ? other.startsWith(segment.slice(0, -1)) : segment === other;
}
