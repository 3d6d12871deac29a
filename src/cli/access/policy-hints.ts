import { allowsSettings, includedIn, type Operation, operations } from "../../access/operations.ts";
import { coversSubject, operationsOf, type Policy, rolePrefix } from "../../access/policy.ts";
import type { Rule } from "../../access/rule.ts";
import { shellWord } from "../../base/shell-word.ts";
import { decodeName } from "../../model/name-segment.ts";
import { hasVariable } from "../../model/pattern-template.ts";
import { coversStream } from "../../model/stream-pattern.ts";
import type { Removal } from "./policy-changes.ts";

/** Limit on the rules or blocks that the warnings about one change name. */
const namedMax = 10;

const anonymousRead =
  'With "read", everybody who can reach a node may also move cursors and take the records of consumer groups. ' +
  'To let anonymous only read records, allow "view" instead.';

/** Returns a warning for each part of a policy that is ineffective or dangerous, judging by the policy alone. */
export function policyHints(policy: Policy): readonly string[] {
  const { roles, rules } = policy;
  const subjects = new Set(rules.map(({ subject }) => subject));
  const members = [...roles].flatMap(([, names]) => names);
  const unused = [...roles.keys()].filter((role) => !subjects.has(rolePrefix + role));
  const open = [...subjects]
    .filter((subject) => subject.startsWith(rolePrefix))
    .map((subject) => subject.slice(rolePrefix.length))
    .filter((role) => !roles.has(role));
  return [
    ...unused.map((role) => `No rule refers to role:${role}, so the role grants nothing.`),
    ...open.map(
      (role) => `The policy lists no members of role:${role}. Only a certificate or JWT can grant this role.`,
    ),
    ...[...new Set([...subjects, ...members])].flatMap((subject) => whyUnmatchable(subject) ?? []),
    ...tooPermissive(policy, "anonymous", "Everybody who can reach a node, even without a credential,"),
    ...(operationsOf("anonymous", policy).includes("read") ? [anonymousRead] : []),
    ...tooPermissive(policy, "*", "Everybody with any valid certificate or token"),
    ...rules.flatMap(sharedByAllUsers),
  ];
}

/** Warns of a blocked subject that seems to be copied from a stream's name. A real id may look like that too. */
export function encodedNameHints(subject: string): readonly string[] {
  const idAt = subject.lastIndexOf(":") + 1;
  const segment = subject.slice(idAt).replace(/\*$/, "");
  const id = decodeName(segment);
  if (!id || id === segment || /\p{Cc}/u.test(id)) return [];
  const meant = subject.slice(0, idAt) + id + subject.slice(idAt + segment.length);
  return [
    `${segment} looks like the encoded id in a stream's name, but a block needs the id itself. ` +
      `If you copied it from there, run: tailrace acl block ${shellWord(meant)}`,
  ];
}

/** Warns of each rule that still grants some of what was removed, to some of the same callers. */
export function remainingGrants({ roles, rules }: Policy, { subject, allow, streams }: Removal): readonly string[] {
  const callersOf = (name: string) =>
    name.startsWith(rolePrefix) ? [name, ...(roles.get(name.slice(rolePrefix.length)) ?? [])] : [name];
  const callers = callersOf(subject);
  const removed = operations.filter((operation) => allow?.includes(operation) ?? true).flatMap(includedIn);
  const isRemoved = (operation: Operation) => includedIn(operation).some((part) => removed.includes(part));
  const isNamed = (pattern: string) =>
    streams?.some((named) => coversStream(pattern, named) || coversStream(named, pattern)) ?? true;
  const warnings = rules.flatMap((rule, at) => {
    const granted = rule.allow.filter(isRemoved);
    const patterns = rule.streams.filter(isNamed);
    if (granted.length === 0 || (patterns.length === 0 && (rule.streams.length > 0 || streams))) return [];
    if (!callersOf(rule.subject).some((one) => callers.some((other) => overlap(one, other)))) return [];
    const on = patterns.length === 0 ? "the cluster" : patterns.join(", ");
    const whom = rule.subject === subject ? "" : `, and overlaps with ${subject}`;
    return [`rules[${at}] still allows ${rule.subject} to ${granted.join(", ")} ${on}${whom}.`];
  });
  return limited(warnings);
}

/** Warns of each rule that grants without a scope what a new rule grants only with one. */
export function unscopedGrants(policy: Policy, added: Rule): readonly string[] {
  if (!added.requireScope) return [];
  const rules = policy.rules.map((rule) => (rule.requireScope ? { ...rule, allow: [] } : rule));
  const removal = { ...added, streams: added.streams.length === 0 ? undefined : added.streams };
  return remainingGrants({ ...policy, rules }, removal).map((warning) => `Even without a scope, ${warning}`);
}

/** Warns if a change limits a subject's `create` to the defaults, or leaves an unlimited one beside `contribute`. */
export function settingsHints(before: Policy, after: Policy, subject: string): readonly string[] {
  const patternsOf = ({ rules }: Policy, has: (allow: readonly Operation[]) => boolean) =>
    new Set(rules.flatMap((rule) => (rule.subject === subject && has(rule.allow) ? rule.streams : [])));
  const [wasWide, isWide] = [patternsOf(before, allowsSettings), patternsOf(after, allowsSettings)];
  const narrowed = [...patternsOf(after, (allow) => allow.includes("create"))]
    .filter((pattern) => wasWide.has(pattern) && !isWide.has(pattern))
    .map((pattern) => `Beside "contribute", ${subject} may now create ${pattern} only with the default settings.`);
  const members = after.rules.filter(({ allow }) => allow.includes("contribute") && !allow.includes("append"));
  const wide = after.rules.flatMap((rule, at) => {
    if (!allowsSettings(rule.allow) || rule.allow.includes("append")) return [];
    const isBeside = (member: Rule) =>
      [rule.subject, member.subject].includes(subject) &&
      overlap(rule.subject, member.subject) &&
      rule.streams.some((one) => member.streams.some((other) => coversStream(one, other) || coversStream(other, one)));
    const warning =
      `rules[${at}] allows ${rule.subject} to create ${rule.streams.join(", ")} with any settings, such as a short lifetime. ` +
      'To allow only the defaults, remove its "create", and allow "contribute,create" together.';
    return members.some(isBeside) ? [warning] : [];
  });
  return limited([...narrowed, ...wide]);
}

/** Warns of each entry of `blocked` that applies to the subject. */
export function remainingBlocks({ blocked = [] }: Policy, subject: string): readonly string[] {
  const entries = blocked.filter((entry) => covers(entry, subject));
  return limited(entries.map((entry) => `${subject} is still rejected, because the policy blocks ${entry}.`));
}

/** Warns of each block that a new policy lacks, for example because its file is older than the block. */
export function liftedBlocks({ blocked = [] }: Policy, { blocked: kept = [] }: Policy): readonly string[] {
  const lifted = blocked.filter((entry) => !kept.includes(entry) && !kept.some((other) => covers(other, entry)));
  const warning = (entry: string) =>
    `${entry} is no longer blocked, because the new policy lacks this block. ` +
    `If this is not intended, run "tailrace acl block ${shellWord(entry)}".`;
  return limited(lifted.map(warning));
}

/** Whether a subject pattern matches every caller that another one matches. */
function covers(pattern: string, other: string): boolean {
  if (pattern === other) return true;
  return pattern.endsWith("*") && !other.startsWith("serial:") && coversSubject(pattern, other.replaceAll("[*]", "*"));
}

function overlap(one: string, other: string): boolean {
  return covers(one, other) || covers(other, one);
}

function limited(warnings: readonly string[]): readonly string[] {
  const more = warnings.length - namedMax;
  return more > 0
    ? [...warnings.slice(0, namedMax), `The same applies to ${more} more entries of the policy.`]
    : warnings;
}

/** Warns if a broad subject has operations that only a few callers should have. */
function tooPermissive(policy: Policy, subject: "anonymous" | "*", who: string): readonly string[] {
  const allowed = operationsOf(subject, policy);
  const remove = `If this is not intended, run "tailrace acl remove ${shellWord(subject)}`;
  if (allowed.includes("administer")) return [`${who} may change this access policy. ${remove} administer".`];
  const risky = allowed.filter((operation) => operation === "configure" || operation === "delete");
  if (subject === "*" || risky.length === 0) return [];
  return [`${who} may ${risky.join(" and ")} streams. ${remove} ${risky.join(",")}".`];
}

/** Warns if a rule gives the same prefix to all users of an issuer. */
function sharedByAllUsers({ subject, allow, streams, requireScope }: Rule): readonly string[] {
  const shared = streams.find((pattern) => pattern.endsWith("*") && !hasVariable(pattern));
  if (requireScope || shared === undefined || !/^jwt:(.*:)?\*$/.test(subject)) return [];
  return [
    `Every user of ${subject} may ${allow.join(", ")} all of ${shared}. ` +
      "To keep users apart, use a pattern such as 'users/{sub}/*', or --require-scope.",
  ];
}

/** Explains why no caller can match a subject. Returns undefined if some caller can. */
function whyUnmatchable(subject: string): string | undefined {
  const [, source, name = ""] = /^(cert|jwt):(.*)$/s.exec(subject) ?? [];
  if (name !== name.trim()) return `${JSON.stringify(subject)} has spaces around the name, so it matches no caller.`;
  if (source === "jwt" && !name.includes(":") && !name.endsWith("*")) {
    return (
      `${subject} has no issuer, so it matches no caller. ` +
      `Write jwt:ISSUER:SUBJECT, with the "iss" and "sub" of the token.`
    );
  }
  if (source === "cert" && /^(\/?CN ?=|.*\.(crt|pem)$)/i.test(name)) {
    const example = name.replace(/^\/?CN ?= ?/i, "").replace(/^client-|\.(crt|pem)$/gi, "");
    return `${subject} probably matches no caller: use only the certificate's common name, such as cert:${example}.`;
  }
  return undefined;
}
