/**
 * Compares and combines the JWTs of one user, which may differ in their scopes and claims.
 * @module
 */
import { allowsSettings, type Operation } from "./operations.ts";
import { commonRights } from "./rights.ts";
import { hasSettingsInScope, rightsIn, type Scope, type ScopeEntry } from "./scope.ts";
import type { Subject } from "./subject.ts";

const purposes = new WeakMap<Subject, string>();

/** Equal for tokens with the same scope and claims. Of a user's tokens with one purpose, the newest replaces the rest. */
export function purposeOf(subject: Subject): string {
  const { scope, claims } = subject;
  if (scope === undefined && claims === undefined) return "";
  const known = purposes.get(subject);
  if (known !== undefined) return known;
  const purpose = JSON.stringify([scope, claims]);
  purposes.set(subject, purpose);
  return purpose;
}

/**
 * Narrows a subject so that no policy allows it more than `bound`, which has the same name. Undefined if only one of
 * them has a scope: a rule may demand a scope, so neither is the narrower one.
 */
export function narrowedTo(bound: Subject, subject: Subject): Subject | undefined {
  if ((bound.scope === undefined) !== (subject.scope === undefined)) return undefined;
  const { claims = {}, roles, scope, ...identity } = subject;
  const commonClaims = Object.entries(claims).filter(([claim, value]) => bound.claims?.[claim] === value);
  return {
    ...identity,
    roles: roles.filter((role) => bound.roles.includes(role)),
    ...(commonClaims.length > 0 && { claims: Object.fromEntries(commonClaims) }),
    ...(scope && bound.scope && { scope: commonScope(scope, bound.scope) }),
  };
}

/** The creator's scope to store with an access token. It is valid only together with `limits`, which are within `scope`. */
export function scopeForToken(scope: Scope, limits: ScopeEntry): Scope {
  const { operations, streams } = limits;
  const withDefaults = streams.filter((pattern) => !hasSettingsInScope(scope, pattern));
  if (!allowsSettings(operations) || withDefaults.length === 0) return [limits];
  return [
    { operations, streams: streams.filter((pattern) => !withDefaults.includes(pattern)) },
    { operations: operations.filter((operation) => operation !== "create"), streams: withDefaults },
    { operations: ["contribute", "create"], streams: withDefaults },
  ];
}

/**
 * The requests that are within both scopes. The result names each pattern once, so it omits a `create` that would gain
 * the choice of settings in its new entry.
 */
export function commonScope(one: Scope, other: Scope): Scope {
  const byPattern = new Map<string, Operation[]>();
  for (const [operation, patterns] of commonRights(rightsIn(one), rightsIn(other))) {
    for (const pattern of patterns) byPattern.set(pattern, [...(byPattern.get(pattern) ?? []), operation]);
  }
  const entries = new Map<string, { operations: Operation[]; streams: string[] }>();
  for (const [pattern, common] of byPattern) {
    const gains = allowsSettings(common) && ![one, other].every((scope) => hasSettingsInScope(scope, pattern));
    const operations = gains ? common.filter((operation) => operation !== "create") : common;
    const entry = entries.get(operations.join()) ?? { operations, streams: [] };
    if (pattern !== "") entry.streams.push(pattern);
    entries.set(operations.join(), entry);
  }
  return [...entries.values()];
}
