/**
 * The access policy and its JSON format. docs/reference/access.md describes both.
 * @module
 */

import { findJsonSyntaxError } from "../base/json-syntax.ts";
import { invalidField, limitExceeded } from "../model/errors.ts";
import { checkStreamPattern } from "../model/stream-pattern.ts";
import { accessTokenId } from "./access-token.ts";
import { clusterOperations, isClusterOperation, type Operation, operations, streamOperations } from "./operations.ts";
import { serialNumberOf, serialPrefix } from "./serial-number.ts";

/** The permissions of all callers. Anything that no rule allows is denied. */
export interface Policy {
  /** Members of each role, as subject patterns. Subjects whose credential names the role are members, too. */
  readonly roles: ReadonlyMap<string, readonly string[]>;
  readonly rules: readonly Rule[];
  /**
   * Callers that are rejected regardless of the rules, even administrators: subject patterns, and certificates as
   * `serial:NUMBER`. Absent if there are none.
   */
  readonly blocked?: readonly string[];
}

/** Allows the matching subjects to perform the operations on every stream that matches one of the patterns. */
export interface Rule {
  /** A subject pattern, or `role:NAME`. */
  readonly subject: string;
  /** Operations on streams, or operations on the cluster; never both. */
  readonly allow: readonly Operation[];
  /** Patterns of stream names; empty for operations on the cluster. */
  readonly streams: readonly string[];
}

/** Applies until the first policy is set. It allows nothing. */
export const noPolicy: Policy = { roles: new Map(), rules: [] };

/** Limits of a policy, keyed by the names that appear in error messages. */
export const policyLimits = {
  policy_max_bytes: 256 << 10,
  policy_max_roles: 1000,
  /** Members of all roles together. */
  policy_max_members: 5000,
  policy_max_rules: 1000,
  /** Stream patterns of all rules together. */
  policy_max_patterns: 5000,
  policy_max_blocked: 5000,
  /** Length of a subject pattern or the name of a role. */
  policy_name_max_bytes: 1024,
} as const;

/** Prefixes of the names of authenticated subjects. */
const sources = ["cert:", "jwt:", "token:"];
/** Marks a rule's subject as a role. */
export const rolePrefix = "role:";
/** The escape for a literal `*` in subject patterns. */
const literalStar = "[*]";
const utf8 = new TextEncoder();

/**
 * Reads a policy.
 * @throws {TailraceError} `invalid_field` or `limit`, naming the rule and its field, such as `rules[2].allow[0]`.
 */
export function parsePolicy(text: string): Policy {
  checkLimit("policy_max_bytes", utf8.encode(text).length, "policy");
  const policy = fieldsOf(parseJson(text), "policy", ["blocked", "roles", "rules"]);
  const blocked = policy["blocked"] === undefined ? [] : blockedIn(policy["blocked"]);
  const roles = policy["roles"] === undefined ? new Map() : rolesIn(policy["roles"]);
  const rules = listOf(policy["rules"], "rules");
  checkLimit("policy_max_rules", rules.length, "rules");
  const parsed = { roles, rules: rules.map((rule, at) => ruleIn(rule, `rules[${at}]`)) };
  checkLimit("policy_max_patterns", parsed.rules.flatMap(({ streams }) => streams).length, "rules");
  return blocked.length === 0 ? parsed : { ...parsed, blocked };
}

/** Whether a stored policy has a rule with the operation `view`. False if it is invalid, and so grants nothing. */
export function grantsView(text: string): boolean {
  try {
    return parsePolicy(text).rules.some(({ allow }) => allow.includes("view"));
  } catch {
    return false;
  }
}

/** Formats a policy as JSON for `parsePolicy()`, with one line for each role, rule and blocked caller. */
export function formatPolicy({ blocked = [], roles, rules }: Policy): string {
  const blockedLines = blocked.map((entry) => JSON.stringify(entry));
  const blockedList = blocked.length === 0 ? "" : `  "blocked": [${indented(blockedLines)}],\n`;
  const roleLines = [...roles].map(([name, members]) => `${JSON.stringify(name)}: ${formatList(members)}`);
  const ruleLines = rules.map(({ subject, allow, streams }) => {
    const on = streams.length === 0 ? "" : `, "streams": ${formatList(streams)}`;
    return `{ "subject": ${JSON.stringify(subject)}, "allow": ${formatList(allow)}${on} }`;
  });
  return `{\n${blockedList}  "roles": {${indented(roleLines)}},\n  "rules": [${indented(ruleLines)}]\n}\n`;
}

/**
 * Whether a subject pattern covers a subject's name. `*` alone covers every authenticated subject. At the end of a
 * pattern it matches any text. `[*]` matches a literal `*`, as in the name of a wildcard certificate.
 */
export function coversSubject(pattern: string, name: string): boolean {
  // Only the names of authenticated subjects have a prefix with a colon.
  if (pattern === "*") return name.includes(":");
  const isPrefix = pattern.endsWith("*");
  const text = (isPrefix ? pattern.slice(0, -1) : pattern).replaceAll(literalStar, "*");
  return isPrefix ? name.startsWith(text) : name === text;
}

/**
 * The operations that a policy grants to a subject pattern, directly or through a role, on the cluster or on at least
 * one stream.
 */
export function operationsOf(subject: string, { blocked = [], roles, rules }: Policy): readonly Operation[] {
  if (blocked.includes(subject)) return [];
  const names = [
    subject,
    ...[...roles].flatMap(([role, members]) => (members.includes(subject) ? [rolePrefix + role] : [])),
  ];
  const own = rules.filter((rule) => names.includes(rule.subject));
  return operations.filter((operation) => own.some(({ allow }) => allow.includes(operation)));
}

/** Replaces a pasted access token with its subject `token:ID`, so that no policy contains a secret. */
export function namedSubject(text: string): string {
  const token = text.replace(/^token:/, "");
  const id = accessTokenId(token);
  return id === token ? text : `token:${id}`;
}

/**
 * Parses a subject pattern, or a certificate as `serial:NUMBER`.
 * @returns The canonical form, which policies store.
 */
export function blockedCaller(text: string, field: string): string {
  if (text.startsWith(serialPrefix)) {
    const number = serialNumberOf(text.slice(serialPrefix.length));
    if (number === undefined) {
      const hint = "Write it in hexadecimal, as tailrace certs show prints it: serial:0A1B";
      throw invalidField(field, `${shown(text)} is not the serial number of a certificate`, hint);
    }
    checkLimit("policy_name_max_bytes", number.length, field);
    return serialPrefix + number;
  }
  if (text.startsWith(rolePrefix)) {
    throw invalidField(field, `${shown(text)} is a role, and only subjects can be blocked`, "Block its members");
  }
  const subject = namedSubject(text);
  checkSubjectPattern(subject, field);
  return subject;
}

/** Checks the name of a caller. Unlike in a subject pattern, `*` is an ordinary character here. */
export function checkSubjectName(name: string, field: string): void {
  if (name === "anonymous" || sources.some((source) => name.startsWith(source) && name !== source)) return;
  throw invalidField(
    field,
    `${shown(name)} is not a valid caller name`,
    "Use cert:NAME, jwt:ISSUER:SUBJECT, token:ID or anonymous",
  );
}

export function checkOperation(name: string, field: string): asserts name is Operation {
  if (isOperation(name)) return;
  const hint = `Use ${streamOperations.join(", ")} for streams, and ${clusterOperations.join(", ")} for the cluster`;
  throw invalidField(field, `${shown(name)} is not an operation`, hint);
}

function parseJson(text: string): unknown {
  const json = text.replace(/^\uFEFF/, "");
  const error = findJsonSyntaxError(json);
  if (error === undefined) return JSON.parse(json);
  const why = `it is not JSON: expected ${error.expected} at line ${error.line}, column ${error.column}`;
  const hint = 'Write it as {"roles": {...}, "rules": [...]}, without comments or trailing commas';
  throw invalidField("policy", why, hint);
}

function blockedIn(value: unknown): readonly string[] {
  const items = listOf(value, "blocked");
  checkLimit("policy_max_blocked", items.length, "blocked");
  const fieldOf = (at: number) => `blocked[${at}]`;
  return [...new Set(items.map((item, at) => blockedCaller(textOf(item, fieldOf(at)), fieldOf(at))))];
}

function rolesIn(value: unknown): Policy["roles"] {
  const roles = Object.entries(fieldsOf(value, "roles"));
  checkLimit("policy_max_roles", roles.length, "roles");
  const parsed = roles.map(([name, members]): [string, readonly string[]] => {
    const field = `roles[${shown(name)}]`;
    checkName(name, field);
    return [name, textsOf(members, field, (member, at) => checkMember(namedSubject(member), at)).map(namedSubject)];
  });
  checkLimit("policy_max_members", parsed.flatMap(([, members]) => members).length, "roles");
  return new Map(parsed);
}

function ruleIn(value: unknown, field: string): Rule {
  const rule = fieldsOf(value, field, ["subject", "allow", "streams"]);
  const subject = namedSubject(textOf(rule["subject"], `${field}.subject`));
  if (subject.startsWith(rolePrefix)) checkName(subject.slice(rolePrefix.length), `${field}.subject`);
  else checkSubjectPattern(subject, `${field}.subject`);
  const allow = nonEmptyTexts(rule["allow"], `${field}.allow`, checkOperation).filter(isOperation);
  const isOnCluster = allow.some(isClusterOperation);
  if (isOnCluster && !allow.every(isClusterOperation)) {
    throw invalidField(
      `${field}.allow`,
      `${clusterOperations.join(" and ")} are cluster operations, and can't share a rule with stream operations`,
      "Split it into two rules",
    );
  }
  if (isOnCluster && rule["streams"] !== undefined) {
    throw invalidField(
      `${field}.streams`,
      `${allow.join(" and ")} can't be limited to some streams`,
      "Remove the field",
    );
  }
  return {
    subject,
    allow,
    streams: isOnCluster ? [] : nonEmptyTexts(rule["streams"], `${field}.streams`, checkStreamPattern),
  };
}

function isOperation(name: string): name is Operation {
  return (operations as readonly string[]).includes(name);
}

function checkMember(pattern: string, field: string): void {
  if (pattern.startsWith(rolePrefix)) {
    throw invalidField(field, `${shown(pattern)} is a role, and roles cannot be nested`, "List its members instead");
  }
  checkSubjectPattern(pattern, field);
}

function checkSubjectPattern(pattern: string, field: string): void {
  if (pattern === "*" || pattern === "anonymous") return;
  const source = sources.find((each) => pattern.startsWith(each));
  if (source === undefined) {
    const hint =
      "Use cert:NAME, jwt:ISSUER:SUBJECT, token:ID, role:NAME, anonymous, or * for all subjects that have authenticated";
    throw invalidField(field, `${shown(pattern)} is not a subject`, hint);
  }
  const name = pattern.slice(source.length);
  checkName(name, field, name.replaceAll(literalStar, "").replace(/\*$/, ""));
}

/**
 * Checks the name of a role, or a subject's name without its prefix.
 * @param plain The part of the name that must not contain `*`.
 */
function checkName(name: string, field: string, plain = name): void {
  if (name === "") throw invalidField(field, "the name is empty", "Give the name of a subject or role");
  checkLimit("policy_name_max_bytes", utf8.encode(name).length, field);
  if (!plain.includes("*")) return;
  const hint =
    "A subject can be a prefix followed by one *, such as cert:billing-*. Write [*] for a literal *, " +
    "as in cert:[*].example.com. Role names can contain neither";
  throw invalidField(field, `${shown(name)} has a * where none is allowed`, hint);
}

/** Returns the fields of an object. If `known` is given, rejects any field that is not listed in it. */
function fieldsOf(value: unknown, field: string, known?: readonly string[]): Readonly<Record<string, unknown>> {
  if (typeof value !== "object" || value === null || Array.isArray(value)) {
    throw invalidField(field, `it is ${kindOf(value)}, not an object`, "Write it in braces, {...}");
  }
  const unknown = known && Object.keys(value).find((name) => !known.includes(name));
  if (unknown !== undefined) {
    throw invalidField(field, `it has an unknown field ${shown(unknown)}`, `Use only ${known?.join(", ")}`);
  }
  return value as Readonly<Record<string, unknown>>;
}

function nonEmptyTexts(value: unknown, field: string, check: (text: string, field: string) => void): readonly string[] {
  const texts = textsOf(value, field, check);
  if (texts.length === 0) throw invalidField(field, "it is empty", "Name at least one, or remove the rule");
  return texts;
}

function textsOf(value: unknown, field: string, check: (text: string, field: string) => void): readonly string[] {
  return listOf(value, field).map((item, at) => {
    const text = textOf(item, `${field}[${at}]`);
    check(text, `${field}[${at}]`);
    return text;
  });
}

function listOf(value: unknown, field: string): readonly unknown[] {
  if (Array.isArray(value)) return value;
  throw invalidField(field, `it is ${kindOf(value)}, not a list`, "Write it in brackets, [...]");
}

function textOf(value: unknown, field: string): string {
  if (typeof value === "string") return value;
  throw invalidField(field, `it is ${kindOf(value)}, not text`, 'Write it in quotes, "..."');
}

function kindOf(value: unknown): string {
  if (value === undefined) return "missing";
  if (value === null) return "null";
  if (Array.isArray(value)) return "a list";
  return typeof value === "object" ? "an object" : `a ${typeof value}`;
}

function checkLimit(name: keyof typeof policyLimits, actual: number, field: string): void {
  const value = policyLimits[name];
  if (actual <= value) return;
  const hint = "Shorten the policy, for example with roles and patterns";
  throw limitExceeded(`Invalid ${field}`, { name, value, actual }, hint, { field });
}

function shown(text: string): string {
  return JSON.stringify(text.slice(0, 80));
}

function formatList(texts: readonly string[]): string {
  return `[${texts.map((text) => JSON.stringify(text)).join(", ")}]`;
}

function indented(lines: readonly string[]): string {
  return lines.length === 0 ? "" : `\n${lines.map((line) => `    ${line}`).join(",\n")}\n  `;
}
