/** `tailrace dev --push`, and the guard of real nodes. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { runCli } from "../support/cli.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { startDev } from "../support/dev-cluster.ts";
import { startPushReceiver } from "../support/push-receiver.ts";

const folder = temporaryFolder();

test("one flag pushes to localhost, also after a restart, but never to a node", { timeout: 120_000 }, async () => {
  await using receiver = await startPushReceiver();
  const options = { data: folder, nodes: 2, push: true, serveFlags: ["--log-level", "debug"] };
  const first = await startDev(options);
  const [server = "", other = ""] = first.urls;
  const peer = /Other nodes reach this node at ([\d.:]+)/.exec(first.output())?.[1];
  for (const url of [server, other.replace("127.0.0.1", "localhost"), `http://${peer}`]) {
    const { stderr } = await runCli(server, ["push", "set", "loop", "unused", url]);
    assert.match(stderr, /is a node of this cluster on port \d+, which not even --push-allow permits/);
  }
  const hook = `${receiver.url.replace("127.0.0.1", "localhost")}/hook`;
  const created = await runCli(server, ["push", "set", "hook", "orders", hook, "--json"]);
  assert.equal(created.code, 0, created.stderr);
  receiver.secret = JSON.parse(created.stdout.toString()).secret;
  assert.equal(await first.end("SIGTERM"), 0);

  const second = await startDev(options);
  await runCli(second.urls[0] ?? "", ["append", "orders"], Buffer.from("hello\n"));
  assert.equal((await receiver.records(1))[0]?.value, "hello");
  assert.equal(await second.end("SIGTERM"), 0);

  const keyFile = path.join(folder, "push.key");
  assert.equal(fs.statSync(keyFile).mode & 0o777, 0o600);
  assert.ok(!(first.output() + second.output()).includes(fs.readFileSync(keyFile, "utf8").trim()));
});
