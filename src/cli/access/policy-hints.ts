import { operationsOf, type Policy, rolePrefix } from "../../access/policy.ts";
import { shellWord } from "../../base/shell-word.ts";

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
    ...tooPermissive(policy, "*", "Everybody with any valid certificate or token"),
  ];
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
