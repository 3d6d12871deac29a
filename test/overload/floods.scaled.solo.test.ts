/** One user floods three nodes, with the backend's limits, while another user has a chat. */

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { connect, type Tailrace } from "../../src/client/index.ts";
import { clientOperations } from "../../src/server/service/operations/all.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { askInNewChat, type GuideCluster, startGuideCluster } from "../support/guide-cluster.ts";
import { isLong } from "../support/long.ts";
import { until } from "../support/until.ts";
import { startFlood } from "./support/flooder.ts";
import { floods, greedyUser, prepareFloods } from "./support/floods.ts";

const timeout = 180_000;
const folder = temporaryFolder();
const user = "modest";
let guide: GuideCluster;
let page: Tailrace;

before(
  async () => {
    guide = await startGuideCluster({ nodes: 3, folder, limitsUsers: false });
    page = connect(guide.cluster.urls, { token: await guide.tokenOf(user) });
    await prepareFloods(guide.backend);
  },
  { timeout },
);
after(async () => {
  await page.close();
  await guide[Symbol.asyncDispose]();
});

/** Only `test:long` runs these, because other floods call the same operations. */
const variants = [
  "heartbeats of event streams",
  "cancelled event streams",
  "compressed requests with a large unknown field",
  "appends of large records",
];
const chosen = Object.entries(floods).filter(([name]) => isLong || !variants.includes(name));

test("each operation that a user may call has a flood", () => {
  const granted = ["view", "contribute", "append", "create", "delete"];
  const callable = clientOperations.filter(
    ({ needs }) => !("operation" in needs) || needs.of === "response" || granted.includes(needs.operation),
  );
  const flooded = chosen.flatMap(([, { rpcs }]) => rpcs);
  assert.deepEqual(new Set(flooded), new Set(callable.map(({ method }) => method.name)));
});

for (const [name, { status = 200 }] of chosen) {
  test(`a chat finishes, and no election is held, beside a flood of ${name}`, { timeout }, async () => {
    const { backend, cluster, total } = guide;
    const [elections, waits] = await Promise.all([
      total("tailrace_reelections_total"),
      total("tailrace_turn_waits_total"),
    ]);
    await using flood = await startFlood({ flood: name, urls: cluster.urls, token: await guide.tokenOf(greedyUser) });
    let progress = await flood.progress();
    const isAtWork = async () => {
      progress = await flood.progress();
      return status in progress.statuses && (status !== 200 || progress.unserved.length === 0);
    };
    await until(isAtWork, () => JSON.stringify(progress));
    await askInNewChat({ backend, page, user, tokens: 30 });
    assert.equal(await total("tailrace_reelections_total"), elections);
    assert.ok((await total("tailrace_turn_waits_total")) > waits, "the flood was held back");
  });
}
