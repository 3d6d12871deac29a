/** Helpers for directed tests on the nodes of the catalogue's simulator. */
import assert from "node:assert/strict";
import { present } from "../../../src/base/assert.ts";
import type { CatalogueNode, CatalogueProcess, CatalogueWorld } from "../../../src/sim/catalogue/node.ts";
import { progressMs, wait } from "../../../src/sim/catalogue/world.ts";

export async function leaderOf(world: CatalogueWorld, group: number): Promise<CatalogueNode> {
  const find = () => world.nodes.find((node) => node.leads(group));
  await until(world, () => find() !== undefined);
  return present(find(), "a node leads");
}

export async function until(world: CatalogueWorld, holds: () => boolean): Promise<void> {
  for (const endMs = world.timeline.nowMs + progressMs; !holds(); await wait(world, 1))
    assert.ok(world.timeline.nowMs < endMs, `it never happened: ${holds}`);
}

export function processOf({ process }: CatalogueNode): CatalogueProcess {
  return present(process, "the node runs");
}
