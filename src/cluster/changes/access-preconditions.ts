/**
 * The check of the peer ports, which must pass before a cluster stores its first access policy.
 * @module
 */
import type { Exposure } from "../../model/exposure.ts";
import { type AdminContext, listed, rejected } from "../common/admin-context.ts";

/** Maximum number of nodes listed in an error. */
const namesMax = 10;

/**
 * Checks that every running node requires certificates on its peer port. Otherwise anyone who reaches the port can
 * forward a request in any caller's name, so an access policy would protect nothing. The `--insecure-*` flags waive the
 * check. A node that is down checks itself when it learns of the policy (`node/policy.ts`).
 * @throws {TailraceError} `cluster_refused`, naming the nodes and the flags to change.
 */
export async function checkPeerPorts(context: AdminContext, what: string): Promise<void> {
  const nodes = await Promise.all(context.maybeUp().map(async (id) => ({ id, health: await context.healthOf(id) })));
  const having = (exposure: Exposure) =>
    nodes.filter(({ health }) => health?.exposures?.includes(exposure)).map(({ id }) => id);
  const plain = having("peers_without_certificates");
  const optional = having("peer_certificates_optional");
  if (plain.length + optional.length === 0) return;
  const changes = [
    ...(plain.length === 0 ? [] : [`${listed(plain, namesMax)} with --peer-cert, --peer-key and --peer-ca`]),
    ...(optional.length === 0 ? [] : [`${listed(optional, namesMax)} without --tls-mode optional`]),
  ];
  const why = `anyone who reaches the peer port of ${listed([...plain, ...optional], namesMax)} can impersonate any caller`;
  const hint = `Start ${changes.join(", and ")}. If open peer ports are intended, add --insecure-no-tls and --insecure-no-authentication`;
  throw rejected(what, why, hint);
}
