/**
 * A node with a corrupt journal may have lost votes and acknowledged batches, so it doesn't start. The test follows the
 * hint in its error.
 */
import assert from "node:assert/strict";
import * as path from "node:path";
import { test } from "node:test";
import { runCli } from "../../support/cli.ts";
import { until } from "../../support/until.ts";
import { caughtUp } from "../support/judge.ts";
import { lead } from "../support/servers.ts";
import { flipByte } from "../support/spoil.ts";
import { backMaxMs, underLoad } from "../support/under-load.ts";

test("a node with a flipped byte in its journal says what to do, and recovers everything after a repair", {
  timeout: 120_000,
}, async () => {
  await underLoad("corrupt journal", { nodes: 3 }, async ({ cluster, load, stream }) => {
    const node = cluster.node("c");
    await node.end("SIGKILL");
    // Corrupt the second of many frames. Frames begin at multiples of 4 KiB.
    flipByte(path.join(node.data, "journal", "0"), 4096 + 20);
    node.start();
    await until(() => !node.isUp);
    assert.match(node.output, /\[ended: 1\]\n$/);
    const [message = ""] = node.output.match(/^tailrace: .*$/m) ?? [];
    assert.match(message, /The journal is corrupt: \S+journal.0, from byte 4096: .* is valid\. /);
    assert.ok(message.includes(`run "tailrace repair ${node.data}"`), message);
    assert.equal((await runCli("", ["repair", node.data, "--accept-loss"])).code, 0);
    node.start();
    await node.ready();
    await caughtUp(node, cluster.others(node), stream);
    // Only a voter can lead, so this shows that the node is a voter again.
    await lead(node, stream);
    await load.nextAck(backMaxMs);
  });
});
