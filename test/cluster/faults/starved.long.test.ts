/** Housekeeping after nodes had no CPU for some seconds. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import { test } from "node:test";
import { connect } from "../../../src/client/index.ts";
import { runtimeCommand } from "../../support/runtime.ts";
import { until } from "../../support/until.ts";
import { withCluster } from "../../support/with-cluster.ts";
import { untilReported } from "../support/servers.ts";
import { passed } from "../support/under-load.ts";

const names = Array.from({ length: 12 }, (_, number) => `s${number}`);

test("a wiped node gets its votes back after its peers were starved", { timeout: 240_000 }, async () => {
  await withCluster({ nodes: 3, start: 0 }, async (cluster) => {
    const [a, b, c] = [cluster.node("a"), cluster.node("b"), cluster.node("c")];
    for (const node of [a, b]) node.start({ program: runtimeCommand("../support/starving-node", import.meta.url) });
    c.start();
    await Promise.all(cluster.nodes.map((node) => node.ready()));
    await using client = connect(a.url);
    const appendToAll = () => Promise.all(names.map((name) => client.stream(name).append(new Uint8Array(1))));
    await appendToAll();
    await c.end("SIGKILL");
    fs.rmSync(c.data, { recursive: true });
    const triggers = [a, b].map(({ data }) => `${data}.starve`);
    for (const trigger of triggers) fs.writeFileSync(trigger, "");
    await until(() => !triggers.some((trigger) => fs.existsSync(trigger)));
    await passed(8_000);
    for (const node of [a, b]) node.resume();
    c.start();
    await c.ready();
    await untilReported(c, "all streams have a leader", ({ cluster }) => cluster?.leaderless === 0n);
    // These appends need the votes of c.
    await b.end("SIGKILL");
    assert.deepEqual(
      (await appendToAll()).map(({ offset }) => offset),
      names.map(() => 1),
    );
  });
});
