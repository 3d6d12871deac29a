/**
 * Warns of subjects whose issuer the node doesn't accept.
 * @module
 */
import type { Policy } from "../../access/policy.ts";
import { reachableFirst } from "../common/cluster-connection.ts";
import { withClient } from "../common/connection.ts";
import type { Addresses } from "../common/options.ts";

const timeoutMs = 2_000;

/** Checks the subjects of new rules, members and blocks. Returns nothing if the node doesn't reveal its settings. */
export async function issuerHints(server: Addresses, before: Policy, after: Policy): Promise<string[]> {
  const known = new Set(jwtSubjectsOf(before));
  const added = [...new Set(jwtSubjectsOf(after))].filter((subject) => !known.has(subject));
  if (added.length === 0) return [];
  const node = await reachableFirst(server)
    .then(([address]) => withClient(address, ({ debug }) => debug.getDiagnostics({}, { timeoutMs })))
    .catch(() => undefined);
  return unknownIssuers(added, node?.settings ?? []);
}

/** A node without issuers causes no warning, because a policy may be set before authentication is turned on. */
export function unknownIssuers(
  subjects: readonly string[],
  settings: readonly { readonly name: string; readonly value: string }[],
): string[] {
  const itemsOf = (setting: string) => settings.find(({ name }) => name === setting)?.value.match(/[^,\s]+/g) ?? [];
  const issuers = [...itemsOf("jwt-issuers"), ...itemsOf("jwt-issuer-keys").map((item) => item.replace(/=.*/, ""))];
  // The mask of a query string also hides the rest of the list.
  if (issuers.length === 0 || itemsOf("jwt-issuer-keys").at(-1)?.endsWith("***")) return [];
  const accepted = `It accepts ${issuers.join(", ")}. A slash at the end counts.`;
  return subjects
    .filter((subject) => !issuers.some((issuer) => mayMatch(subject, `jwt:${issuer}:`)))
    .map((subject) => `${subject} matches no caller, because the node doesn't accept its issuer. ${accepted}`);
}

function mayMatch(subject: string, start: string): boolean {
  return subject.startsWith(start) || (subject.endsWith("*") && start.startsWith(subject.slice(0, -1)));
}

function jwtSubjectsOf({ rules, roles, blocked = [] }: Policy): string[] {
  const subjects = [...rules.map(({ subject }) => subject), ...[...roles.values()].flat(), ...blocked];
  return subjects.filter((subject) => subject.startsWith("jwt:"));
}
