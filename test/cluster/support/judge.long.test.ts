/** Tests the history checker: a node that keeps its data passes, and one that loses data fails. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import { afterEach, beforeEach, describe, test } from "node:test";
import { type Cluster, startCluster } from "../../support/cluster.ts";
import { chooseSeed, seeded } from "../../support/seeded.ts";
import { judge } from "./judge.ts";
import { Load } from "./load.ts";
import { backMaxMs, passed } from "./under-load.ts";

const timeout = 60_000;
const stream = "judged";

describe("the history checker", () => {
  let cluster: Cluster;

  beforeEach(async () => {
    cluster = await startCluster({ nodes: 1, standalone: true });
  });
  afterEach(() => cluster?.close());

  const node = () => cluster.node("a");
  const startLoad = (name: string) => Load.start({ nodes: [node()], stream, random: seeded(chooseSeed(name), 16) });

  test("finds nothing wrong with a node that was killed", { timeout }, async () => {
    const load = await startLoad("killed");
    // The first kill comes before any tail has had a response.
    for (let kill = 0; kill < 4; kill++) {
      await node().end("SIGKILL");
      node().start();
      await load.nextAck(backMaxMs);
    }
    await judge(load, [node()], stream);
    assert.ok(load.appended.some(({ tries }) => tries > 1));
  });

  test("detects lost records on a node that came back with an old copy of its data", { timeout }, async () => {
    const load = await startLoad("old copy");
    await load.nextAck(backMaxMs);
    await node().end("SIGKILL");
    fs.cpSync(node().data, `${node().data}-copy`, { recursive: true });
    node().start();
    await load.nextAck(backMaxMs);
    await passed(500);
    await node().end("SIGKILL");
    fs.rmSync(node().data, { recursive: true });
    fs.renameSync(`${node().data}-copy`, node().data);
    node().start();
    await load.nextAck(backMaxMs);
    await assert.rejects(judge(load, [node()], stream), /invariant 6: append .* was acknowledged/);
  });
});
