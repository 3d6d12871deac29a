/**
 * Adds and removes single permissions of an access policy, and compares two policies.
 * @module
 */
import { allowsSettings } from "../../access/operations.ts";
import { formatPolicy, type Policy } from "../../access/policy.ts";
import { type Rule, ruleOptions } from "../../access/rule.ts";
import { CommandError } from "../common/exit.ts";

/** An undefined `allow` removes all operations; an undefined `streams` matches all stream patterns. */
export interface Removal {
  readonly subject: string;
  readonly allow: readonly string[] | undefined;
  readonly streams: readonly string[] | undefined;
}

/**
 * Adds a permission. Merges it into an existing rule if the merged rule grants nothing extra. Returns the same object
 * if the policy already has the permission.
 */
export function withPermission(policy: Policy, added: Rule): Policy {
  const { rules } = policy;
  const own = rules.filter(
    (rule) => rule.subject === added.subject && ruleOptions.every((option) => rule[option] === added[option]),
  );
  if (own.some(({ allow, streams }) => hasAll(allow, added.allow) && hasAll(streams, added.streams))) return policy;
  const extended = own.find(({ allow, streams }) => isSame(allow, added.allow) || isSame(streams, added.streams));
  if (extended === undefined) return { ...policy, rules: [...rules, added] };
  const rule: Rule = {
    ...added,
    allow: union(extended.allow, added.allow),
    streams: union(extended.streams, added.streams),
  };
  return { ...policy, rules: rules.map((each) => (each === extended ? rule : each)) };
}

/**
 * Removes permissions from the subject's rules, comparing names literally. Returns the same object if no rule matches.
 * @throws {CommandError} The removal would widen `create`.
 */
export function withoutPermission(policy: Policy, removal: Removal): Policy {
  const rules = policy.rules.flatMap((rule) => (rule.subject === removal.subject ? remaining(rule, removal) : [rule]));
  const isChanged = rules.length !== policy.rules.length || rules.some((rule, at) => rule !== policy.rules[at]);
  return isChanged ? { ...policy, rules } : policy;
}

/**
 * Returns the same object if the caller is already blocked.
 * @param caller A result of `blockedCaller()`.
 */
export function withBlocked(policy: Policy, caller: string): Policy {
  const { blocked = [] } = policy;
  return blocked.includes(caller) ? policy : { ...policy, blocked: [...blocked, caller] };
}

/** Returns the same object if the caller is not blocked. */
export function withoutBlocked(policy: Policy, caller: string): Policy {
  const { blocked = [] } = policy;
  return blocked.includes(caller) ? { ...policy, blocked: blocked.filter((entry) => entry !== caller) } : policy;
}

/** A diff of roles, rules and blocked callers, with one line for each change: `- { ... }` or `+ { ... }`. */
export function differenceOf(before: Policy, after: Policy): readonly string[] {
  const [old, now] = [linesOf(before), linesOf(after)];
  const removed = [...old].filter((line) => !now.has(line)).map((line) => `- ${line}`);
  const added = [...now].filter((line) => !old.has(line)).map((line) => `+ ${line}`);
  return [...removed, ...added];
}

/**
 * The remainder of a rule after a removal. If the removal affects only some of the rule's operations on only some of
 * its streams, the rule is split in two.
 */
function remaining(rule: Rule, { allow, streams }: Removal): readonly Rule[] {
  const keptOperations = rule.allow.filter((operation) => allow !== undefined && !allow.includes(operation));
  const keptStreams = rule.streams.filter((pattern) => streams !== undefined && !streams.includes(pattern));
  const changedStreams = rule.streams.filter((pattern) => !keptStreams.includes(pattern));
  const namesStreams = streams === undefined || changedStreams.length > 0;
  if (keptOperations.length === rule.allow.length || !namesStreams) return [rule];
  if (allowsSettings(keptOperations) && !allowsSettings(rule.allow)) {
    throw new CommandError(
      `without "contribute", ${rule.subject} could create ${changedStreams.join(", ")} with any settings. ` +
        'Remove "contribute,create" together.',
    );
  }
  return [
    ...(keptStreams.length === 0 ? [] : [{ ...rule, streams: keptStreams }]),
    ...(keptOperations.length === 0 ? [] : [{ ...rule, allow: keptOperations, streams: changedStreams }]),
  ];
}

/** Relies on `formatPolicy()` writing each role and rule on a line of its own, indented by four spaces. */
function linesOf({ blocked = [], roles, rules }: Policy): ReadonlySet<string> {
  const lines = formatPolicy({ roles, rules }).split("\n");
  const ofRules = lines.filter((line) => line.startsWith("    ")).map((line) => line.trim().replace(/,$/, ""));
  return new Set([...blocked.map((caller) => `"blocked": ${JSON.stringify(caller)}`), ...ofRules]);
}

function hasAll<T>(items: readonly T[], wanted: readonly T[]): boolean {
  return wanted.every((item) => items.includes(item));
}

function isSame<T>(one: readonly T[], other: readonly T[]): boolean {
  return hasAll(one, other) && hasAll(other, one);
}

function union<T>(one: readonly T[], other: readonly T[]): readonly T[] {
  return [...new Set([...one, ...other])];
}
