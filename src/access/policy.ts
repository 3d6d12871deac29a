/**
 * The access policy and its JSON format. docs/reference/access.md describes both.
 * @module
 */

import { findJsonSyntaxError } from "../base/json-syntax.ts";
import { invalidField, limitExceeded } from "../model/errors.ts";
import { checkTemplate, hasVariable } from "../model/pattern-template.ts";
import { accessTokenId } from "./access-token.ts";
import { fieldsOf, flagOf, listOf, shown, textOf, textsOf } from "./json-fields.ts";
import {
  checkOperation,
  clusterOperations,
  isClusterOperation,
  isOperation,
  type Operation,
  operations,
} from "./operations.ts";
import { type Rule, type RuleOptions, ruleOptions } from "./rule.ts";
import { serialNumberOf, serialPrefix } from "./serial-number.ts";
import { checkUserRules } from "./user-rules.ts";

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
  /** Patterns with variables. Each is compared with all others. */
  policy_max_templates: 200,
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
  const roles = rolesIn(policy["roles"] ?? {});
  const rules = listOf(policy["rules"], "rules");
  checkLimit("policy_max_rules", rules.length, "rules");
  const parsed = { roles, rules: rules.map((rule, at) => ruleIn(rule, `rules[${at}]`)) };
  const patterns = parsed.rules.flatMap(({ streams }) => streams);
  checkLimit("policy_max_patterns", patterns.length, "rules");
  checkLimit("policy_max_templates", patterns.filter(hasVariable).length, "rules");
  checkUserRules(parsed.rules);
  return blocked.length === 0 ? parsed : { ...parsed, blocked };
}

/** The features that a node needs to read a stored policy. None if it is invalid, and so grants nothing. */
export function featuresOfPolicy(text: string): ("view" | "user_rules")[] {
  let rules: readonly Rule[];
  try {
    ({ rules } = parsePolicy(text));
  } catch {
    return [];
  }
  const needs = {
    view: ({ allow }: Rule) => allow.includes("view"),
    user_rules: (rule: Rule) =>
      rule.allow.includes("contribute") || rule.streams.some(hasVariable) || ruleOptions.some((option) => rule[option]),
  };
  return (["view", "user_rules"] as const).filter((feature) => rules.some(needs[feature]));
}

/** Formats a policy as JSON for `parsePolicy()`, with one line for each role, rule and blocked caller. */
export function formatPolicy({ blocked = [], roles, rules }: Policy): string {
  const blockedLines = blocked.map((entry) => JSON.stringify(entry));
  const blockedList = blocked.length === 0 ? "" : `  "blocked": [${indented(blockedLines)}],\n`;
  const roleLines = [...roles].map(([name, members]) => `${JSON.stringify(name)}: ${formatList(members)}`);
  const ruleLines = rules.map((rule) => {
    const { subject, allow, streams } = rule;
    const options = ruleOptions.map((option) => (rule[option] ? `, "${option}": true` : "")).join("");
    const on = streams.length === 0 ? "" : `, "streams": ${formatList(streams)}`;
    return `{ "subject": ${JSON.stringify(subject)}, "allow": ${formatList(allow)}${on}${options} }`;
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
  const rule = fieldsOf(value, field, ["subject", "allow", "streams", ...ruleOptions]);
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
  if (isOnCluster && rule["streams"] !== undefined && rule["streams"] !== null) {
    throw invalidField(
      `${field}.streams`,
      `${allow.join(" and ")} can't be limited to some streams`,
      "Remove the field",
    );
  }
  const streams = isOnCluster ? [] : nonEmptyTexts(rule["streams"], `${field}.streams`, checkTemplate);
  const chosen = ruleOptions.filter((option) => flagOf(rule[option], `${field}.${option}`));
  const options: RuleOptions = Object.fromEntries(chosen.map((option) => [option, true]));
  if (options.requireScope && /^(cert:|token:|anonymous$)/.test(subject)) {
    const why = `only JWTs have a scope, so the rule would never apply to ${shown(subject)}`;
    throw invalidField(`${field}.requireScope`, why, "Remove the option");
  }
  return { subject, allow, streams, ...options };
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

function nonEmptyTexts(value: unknown, field: string, check: (text: string, field: string) => void): readonly string[] {
  const texts = textsOf(value, field, check);
  if (texts.length === 0) throw invalidField(field, "it is empty", "Name at least one, or remove the rule");
  return texts;
}

function checkLimit(name: keyof typeof policyLimits, actual: number, field: string): void {
  const value = policyLimits[name];
  if (actual <= value) return;
  const hint = "Shorten the policy, for example with roles and patterns";
  throw limitExceeded(`Invalid ${field}`, { name, value, actual }, hint, { field });
}

function formatList(texts: readonly string[]): string {
  return `[${texts.map((text) => JSON.stringify(text)).join(", ")}]`;
}

function indented(lines: readonly string[]): string {
  return lines.length === 0 ? "" : `\n${lines.map((line) => `    ${line}`).join(",\n")}\n  `;
}
