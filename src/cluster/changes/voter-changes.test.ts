import assert from "node:assert/strict";
import { test } from "node:test";
import { MemoryFolder } from "../../../test/support/memory-folder.ts";
import { streamsOf } from "../../../test/support/streams.ts";
import type { AdminContext } from "../common/admin-context.ts";
import { addVoter } from "./voter-changes.ts";

test("adding a voter keeps changes that were made while it waited for the node", async () => {
  const streams = await streamsOf(new MemoryFolder());
  const context = {
    streams,
    voters: () => ["a", ...streams.catalogue.facts.chosen.added],
    // A recovery ends meanwhile.
    waitUntilUp: () => streams.meta.chooseVoters((chosen) => ({ ...chosen, lostDisks: ["c/disk"] })),
    member: () => ({ role: "voter", state: "alive" }),
    committed: (_what: string, change: Promise<void>) => change,
    until: async (holds: () => boolean) => holds(),
  };
  assert.deepEqual(await addVoter(context as unknown as AdminContext, "d"), ["a", "d"]);
  assert.deepEqual(streams.catalogue.facts.chosen, { added: ["d"], removed: [], lostDisks: ["c/disk"] });
});
