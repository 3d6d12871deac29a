/** `tailrace copy` with nodes that are down, lag or reject a stream. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { backupScene, run } from "../support/backups.ts";
import { restartingNode } from "./support.ts";

const options = { timeout: 120_000 };
const scene = backupScene();
const source = restartingNode(scene.newPath());
const target = restartingNode(scene.newPath());

test("an address without a node is not tried again", options, async () => {
  await source.append("down", "a");
  const down = await scene.start();
  await down.end("SIGKILL");
  for (const [role, from, to] of [
    ["source", down.url, target.url()],
    ["target", source.url(), down.url],
  ] as const) {
    const { code, stderr } = await run(to, ["copy", "down", "--from", from]);
    assert.match(`${code} ${stderr}`, new RegExp(`^3 .*at the ${role}: .* refuses connections`, "s"));
    assert.doesNotMatch(stderr, /Trying again/);
  }
});
