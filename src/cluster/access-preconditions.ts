/**
 * The checks that must pass before a cluster stores its first access policy or its first access token.
 * @module
 */
import type { Exposure } from "../base/exposure.ts";
import { mayBeUp } from "../base/member.ts";
import type { CatalogueNeed } from "../wire/catalogue.ts";
import { type AdminContext, listed, rejected } from "./admin-context.ts";
import { askNodes } from "./node-support.ts";

/** Maximum number of nodes listed in an error. */
const namesMax = 10;

/**
 * Checks that every node's version supports a new kind of catalogue change. An older node would either stop when it
 * reads such a change, or lose the change. A node that doesn't respond fails the check, unless an operator removed it
 * and it holds no streams.
 * @throws {TailraceError} `cluster_refused`, naming the nodes that fail.
 */
export async function checkReaders(context: AdminContext, what: string, need: CatalogueNeed): Promise<void> {
  const versions = new Map(context.members().map(({ id, version }) => [id, version]));
  const unable = [...(await askNodes(context, need))].flatMap(([node, answer]) => {
    if (answer === undefined) return [`${node} (doesn't answer)`];
    return answer ? [] : [`${node} (version ${versions.get(node) ?? "unknown"})`];
  });
  if (unable.length === 0) return;
  const why = `all nodes must confirm support for this feature, and these nodes can't: ${listed(unable, namesMax)}`;
  throw rejected(what, why, "Upgrade or start them. If a node is permanently gone, run tailrace cluster remove NODE");
}

/**
 * Checks that every running node requires certificates on its peer port. Otherwise anyone who reaches the port can
 * forward a request in any caller's name, so an access policy would protect nothing. The `--insecure-*` flags waive the
 * check.
 * @throws {TailraceError} `cluster_refused`, naming the nodes and the flags to change.
 */
export async function checkPeerPorts(context: AdminContext, what: string): Promise<void> {
  const up = context.members().filter((member) => member.id === context.self || mayBeUp(member));
  const nodes = await Promise.all(up.map(async ({ id }) => ({ id, health: await context.healthOf(id) })));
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
  const todo = `Start ${changes.join(", and ")}. If open peer ports are intended, add --insecure-no-tls and --insecure-no-authentication`;
  throw rejected(what, why, todo);
}
