import assert from "node:assert/strict";
import { test } from "node:test";
import { catalogueOf } from "../../../test/support/catalogue-of.ts";
import type { MetaChange } from "../../catalogue/change.ts";
import { systemClock } from "../../host/clock.ts";
import { AdminContext } from "../common/admin-context.ts";
import { transfer } from "./leader-changes.ts";

test("the leaders of many dormant streams move in batches, without their objects", async () => {
  const nodes = ["a", "b", "c"];
  const catalogue = catalogueOf(
    Array.from({ length: 4_500 }, (_, at) => {
      const creation = { name: `s${at}`, startOffset: 0, checkpoint: new Uint8Array(0) };
      return { id: at + 1, createdMicros: 0, creation, nodes, isDeleting: false };
    }),
  );
  const batches: number[] = [];
  const append = async (change: MetaChange) => {
    if (change.kind === "placed") batches.push(change.placements.length);
    catalogue.add({ index: catalogue.end, micros: 0, change });
    catalogue.commit(catalogue.end + 1);
  };
  const meta = { log: { voters: nodes.map((node) => `${node}/disk/0`) } };
  const core = { group: (id: number) => (id === 0 ? meta : undefined), groups: () => [] };
  const context = new AdminContext({
    driver: { options: { node: "c" }, core },
    streams: { catalogue, meta: { append } },
    nodes: { members: () => nodes.map((id) => ({ id, state: "alive" })) },
    clock: systemClock,
    leadersChosen() {},
  } as never);
  const leads = () => nodes.map((node) => catalogue.placement.loads.get(node)?.leaders);

  const { moved } = await transfer(context, { kind: "node", id: "a", to: undefined });
  assert.deepEqual([moved, batches.splice(0), leads()], [4_500, [2_000, 2_000, 500], [0, 2_250, 2_250]]);
  await transfer(context, { kind: "spread" });
  assert.deepEqual([batches, leads()], [Array(3).fill(500), Array(3).fill(1_500)]);
});
