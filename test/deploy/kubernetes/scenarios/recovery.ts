import assert from "node:assert/strict";
import type { Scenario } from "../support/namespace.ts";
import { blockWith, commandWith } from "../support/page.ts";
import { underLoad } from "../support/programs.ts";
import { assertGreetings, field, install, nodeNames, untilHealthy } from "../support/release.ts";

export const recovery: Scenario = {
  steps: {
    "C108: after all pods were deleted at once, the same cluster forms at new addresses": async (namespace) => {
      await install(namespace);
      const { id } = await untilHealthy(namespace);
      await namespace.runFromPage("kubectl delete pod --selector");
      assert.equal((await untilHealthy(namespace)).id, id);
    },

    "replacing a volume fails no append": async (namespace) => {
      const volume = () => field(namespace, "pvc/data-tailrace-1", ".spec.volumeName");
      const before = await volume();
      await underLoad(namespace, async () => {
        await namespace.run(blockWith("delete pvc data-tailrace-1"));
        await untilHealthy(namespace);
      });
      assert.notEqual(await volume(), before);
      await assertGreetings(namespace, 1);
    },

    "with two of three volumes lost, the administrator's pod connects, and status names the repair": async (
      namespace,
    ) => {
      await namespace.run(`kubectl delete pvc data-tailrace-0 data-tailrace-2 --wait=false
        kubectl delete pod tailrace-0 tailrace-2`);
      await namespace.eventually(async () => {
        const state = (name: string) =>
          field(namespace, `pod ${nodeNames(3).join(" ")}`, `..containerStatuses[0].${name}`);
        assert.deepEqual([await state("started"), await state("ready")], ["true true true", "false false false"]);
      });
      await namespace.eventually(async () => {
        const { output } = await namespace.attempt(commandWith("tailrace cluster status"));
        assert.ok(/repair .*--alone|a-majority-is-lost/.test(output) && !/peer port/.test(output), output);
      });
    },

    "the steps for a lost majority keep the survivor's records": async (namespace) => {
      for (const text of [
        "maintenance=true",
        "--alone --save-plan",
        "delete pvc --field-selector",
        "maintenance=false",
      ]) {
        await namespace.run(blockWith(text));
      }
      await namespace.eventually(() => namespace.runFromPage("resume-retention"));
      await untilHealthy(namespace);
      await namespace.runFromPage("tailrace append greetings");
      await assertGreetings(namespace, 2);
    },
  },
};
