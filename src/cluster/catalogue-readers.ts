/**
 * Checks that all nodes can read a new kind of change in the catalogue. A node that can't read the change would stop,
 * or would lose the change.
 * @module
 */
import { type NodeId, nodeOf } from "../raft/types.ts";
import { metaGroup } from "../stream/meta-log.ts";
import type { CatalogueNeed } from "../wire/catalogue.ts";
import { type AdminContext, rejected } from "./admin-context.ts";

/** Maximum number of nodes listed in an error. */
const namesMax = 10;

/**
 * Asks all nodes. A node that doesn't answer fails the check, unless an operator removed it and it holds no streams.
 * @throws {TailraceError} `cluster_refused`, naming the nodes that fail.
 */
export async function checkReaders(context: AdminContext, what: string, need: CatalogueNeed): Promise<void> {
  const versions = new Map(context.members().map(({ id, version }) => [id, version]));
  const nodes = nodesOf(context).filter((node) => node !== context.self);
  const answers = await Promise.all(nodes.map((node) => context.askWhetherReads(node, need)));
  const unable = nodes.flatMap((node, at) => {
    if (answers[at] === undefined) return [`${node} (doesn't answer)`];
    return answers[at] ? [] : [`${node} (version ${versions.get(node) ?? "unknown"})`];
  });
  if (unable.length === 0) return;
  const more = unable.length > namesMax ? ` and ${unable.length - namesMax} more` : "";
  const why = `all nodes must be able to read it, and these nodes can't: ${unable.slice(0, namesMax).join(", ")}${more}`;
  throw rejected(what, why, "Upgrade or start them. If a node is permanently gone, run tailrace cluster remove NODE");
}

/** All nodes that follow the catalogue, or will when they start again. */
function nodesOf(context: AdminContext): readonly NodeId[] {
  const { streams, driver } = context;
  const voters = (driver.core.group(metaGroup)?.log.voters ?? []).map(nodeOf);
  const holders = [...streams.stored()].flatMap(({ nodes }) => nodes);
  const needed = new Set([...voters, ...holders]);
  const removed = new Set(streams.chosenVoters.removed);
  const isGone = (node: NodeId) => removed.has(node) && !needed.has(node) && !context.isUp(node);
  const members = context.members().map(({ id }) => id);
  return [...new Set([...members, ...needed])].filter((node) => !isGone(node)).sort();
}
