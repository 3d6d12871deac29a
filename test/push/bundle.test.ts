/** `tailrace debug bundle` on a node that has pushed records. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { connect } from "../../src/client/index.ts";
import { assertNoSecrets, unpackBundle } from "../support/bundle.ts";
import { runCli } from "../support/cli.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { startNode } from "../support/node-process.ts";
import { pushArgs } from "../support/push-node.ts";
import { startPushReceiver } from "../support/push-receiver.ts";
import { until } from "../support/until.ts";

const folder = temporaryFolder();

test("a bundle and the most detailed log have no secret of a subscription, nor the push key", {
  timeout: 120_000,
}, async (t) => {
  await using receiver = await startPushReceiver({ answer: () => 500 });
  const node = await startNode({
    data: path.join(folder, "data"),
    args: [...pushArgs(folder), "--log-level", "trace"],
  });
  t.after(() => node.end("SIGKILL"));
  await using tailrace = connect(node.url);
  const { push, log } = tailrace.services;
  const planted = { password: "planted-password", path: "planted-url-path", header: "planted-header-value" };
  const url = `${receiver.url.replace("://", `://ana:${planted.password}@`)}/${planted.path}`;
  const headers = { headers: [{ name: "x-key", value: planted.header }] };
  await push.setSubscription({ name: "hook", streams: "orders", url, headers, secret: receiver.secret });
  await log.append({ stream: "orders", records: [{}] });
  await until(async () => (await push.getSubscription({ name: "hook" })).subscription?.lastError !== undefined);
  const rotated = await push.rotateSecret({ name: "hook" });

  const archive = path.join(folder, "bundle.tar.gz");
  const { code, stderr } = await runCli(node.url, ["debug", "bundle", "--heap", "--output", archive]);
  assert.equal(code, 0, stderr);
  const files = unpackBundle(archive);
  // The calls are in the bundle, so the search would find their secrets.
  assert.ok([...files].some(([name, text]) => name.endsWith("log.ndjson") && text.includes("SetSubscription")));
  assertNoSecrets(new Map([...files, ["the node's output", node.output()]]), {
    ...planted,
    secret: receiver.secret.slice("whsec_".length),
    rotated: rotated.secret.slice("whsec_".length),
    key: fs.readFileSync(path.join(folder, "push.key"), "utf8"),
  });
});
