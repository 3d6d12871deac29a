/** A repaired only voter waits for its observers, until an operator gives them up. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { connect, text } from "../../../src/client/index.ts";
import { run, runOk, valuesOf } from "../../support/backups.ts";
import { until } from "../../support/until.ts";
import { withCluster } from "../../support/with-cluster.ts";
import { agreed } from "../support/judge.ts";

test(
  "an only voter without a journal does without one observer, and gets all from the other",
  { timeout: 120_000 },
  () =>
    withCluster(
      { nodes: ["a", { id: "kept", role: "observer" }, { id: "lost", role: "observer" }] },
      async (cluster) => {
        const [voter, kept] = [cluster.node("a"), cluster.node("kept")];
        await using client = connect(voter.url);
        await client.stream("orders", { codec: text }).append("first");
        await agreed(cluster.nodes, "orders");
        await until(() => /kept.*lost|lost.*kept/.test(fs.readFileSync(path.join(voter.data, "members"), "utf8")));
        await cluster.end("SIGKILL");
        fs.rmSync(path.join(voter.data, "journal"), { recursive: true });
        assert.match(await runOk("", ["repair", voter.data, "--accept-loss"]), /the node starts once .* can be asked/);
        const standalone = await run("", ["serve", "--data", voter.data, "--listen", "127.0.0.1:0"]);
        assert.match(standalone.stdout + standalone.stderr, /was repaired, and other nodes of its cluster may have/);

        for (const node of [voter, kept]) node.start();
        await until(() =>
          /Start lost, which may have the lost streams.* --without lost --accept-loss/.test(voter.output),
        );
        await voter.end("SIGTERM");
        assert.match((await run("", ["repair", voter.data, "--without", "other"])).stderr, /waits for .*lost/);
        assert.match((await run("", ["repair", voter.data, "--without", "lost"])).stdout, /Nothing was changed/);
        await runOk("", ["repair", voter.data, "--without", "lost", "--accept-loss"]);
        voter.start();

        await voter.ready();
        await until(() => !fs.existsSync(path.join(voter.data, "repaired")));
        await client.stream("orders", { codec: text }).append("second");
        assert.deepEqual(await valuesOf(client, "orders"), ["0:first", "1:second"]);
      },
    ),
);
