/**
 * Checks that no peer port accepts connections without certificates. Anyone who reaches such a port can forward a
 * request in any caller's name, so an access policy would protect nothing.
 * @module
 */

import type { Exposure } from "../base/exposure.ts";
import { mayBeUp } from "../base/member.ts";
import type { NodeId } from "../raft/types.ts";
import { type AdminContext, rejected } from "./admin-context.ts";

/** Maximum number of nodes listed in an error, for each reason. */
const namesMax = 10;

/**
 * Asks all nodes that are up. Nodes that were started with the `--insecure-*` flags pass the check.
 * @throws {TailraceError} `cluster_refused`, naming the nodes and the flags to change.
 */
export async function checkPeerPorts(context: AdminContext, what: string): Promise<void> {
  const others = context.members().filter((member) => member.id !== context.self && mayBeUp(member));
  const answers = await Promise.all(others.map(async ({ id }) => ({ id, health: await context.askHealthOf(id) })));
  const nodes = [{ id: context.self, health: context.health() }, ...answers].sort((a, b) => (a.id < b.id ? -1 : 1));
  const having = (exposure: Exposure) =>
    nodes.filter(({ health }) => health?.exposures?.includes(exposure)).map(({ id }) => id);
  const plain = having("peers_without_certificates");
  const optional = having("peer_certificates_optional");
  if (plain.length + optional.length === 0) return;
  const changes = [
    ...(plain.length === 0 ? [] : [`${listed(plain)} with --peer-cert, --peer-key and --peer-ca`]),
    ...(optional.length === 0 ? [] : [`${listed(optional)} without --tls-mode optional`]),
  ];
  const why = `anyone who reaches the peer port of ${listed([...plain, ...optional])} can impersonate any caller`;
  const todo = `Start ${changes.join(", and ")}. If open peer ports are intended, add --insecure-no-tls and --insecure-no-authentication`;
  throw rejected(what, why, todo);
}

function listed(nodes: readonly NodeId[]): string {
  const more = nodes.length > namesMax ? ` and ${nodes.length - namesMax} more` : "";
  return nodes.slice(0, namesMax).join(", ") + more;
}
