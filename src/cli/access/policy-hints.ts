import { operationsOf, type Policy, rolePrefix } from "../../access/policy.ts";
import { shellWord } from "../shell-word.ts";

/** Returns a sentence for each part of a policy that has no effect, or a dangerous one, as far as the policy alone tells. */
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
    ...unused.map((role) => `No rule names role:${role}, so its members may do nothing by it.`),
    ...open.map(
      (role) => `The policy lists no members of role:${role}. Only callers whose credential names it have it.`,
    ),
    ...[...new Set([...subjects, ...members])].flatMap((subject) => whyNobody(subject) ?? []),
    ...tooMany(policy, "anonymous", "Everybody who can reach a node, even without a credential,"),
    ...tooMany(policy, "*", "Everybody with any valid certificate or token"),
  ];
}

/** Warns of operations that few should be able to do. */
function tooMany(policy: Policy, subject: "anonymous" | "*", who: string): readonly string[] {
  const allowed = operationsOf(subject, policy);
  const remove = `If this is not meant, run "tailrace acl remove ${shellWord(subject)}`;
  if (allowed.includes("administer")) return [`${who} may change this access policy. ${remove} administer".`];
  const risky = allowed.filter((operation) => operation === "configure" || operation === "delete");
  if (subject === "*" || risky.length === 0) return [];
  return [`${who} may ${risky.join(" and ")} streams. ${remove} ${risky.join(",")}".`];
}

/** Why no caller can have this name, if that is so. */
function whyNobody(subject: string): string | undefined {
  const [, source, name = ""] = /^(cert|jwt):(.*)$/s.exec(subject) ?? [];
  if (name !== name.trim()) return `${JSON.stringify(subject)} has spaces around the name, so nobody has it.`;
  if (source === "jwt" && !name.includes(":") && !name.endsWith("*")) {
    return `${subject} has no issuer, so nobody has this name. Write jwt:ISSUER:SUBJECT, with the "iss" and "sub" of the token.`;
  }
  if (source === "cert" && /^(\/?CN ?=|.*\.(crt|pem)$)/i.test(name)) {
    const example = name.replace(/^\/?CN ?= ?/i, "").replace(/^client-|\.(crt|pem)$/gi, "");
    return `${subject} is probably nobody: certificates are named by their common name alone, such as cert:${example}.`;
  }
  return undefined;
}
