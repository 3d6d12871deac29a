/** A real node whose subscriptions call endpoints that hold its requests. */
import assert from "node:assert/strict";
import type { ServerResponse } from "node:http";
import * as path from "node:path";
import { Readable } from "node:stream";
import { test } from "node:test";
import { connect } from "../../src/client/index.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { startNode } from "../support/node-process.ts";
import { pushArgs } from "../support/push-node.ts";
import { startPushReceiver } from "../support/push-receiver.ts";
import { until } from "../support/until.ts";

const folder = temporaryFolder();
/** More than the sender's limit on requests in flight. */
const backlog = 600;

const answers: Record<string, (response: ServerResponse) => unknown> = {
  silent: () => {},
  slow: (response) => response.socket?.write("HTTP/1.1 200 OK\r\n"),
  endless: (response) => endlessBody().pipe(response),
};

test("endpoints that are silent, slow or endless hold up no other subscription and no append", {
  timeout: 120_000,
}, async (t) => {
  await using bad = await startPushReceiver({
    answer: (push, response) => void answers[push.subscription]?.(response),
  });
  await using healthy = await startPushReceiver();
  const node = await startNode({ data: path.join(folder, "data"), args: pushArgs(folder) });
  t.after(() => node.end("SIGKILL"));
  const { push, log } = connect(node.url).services;
  // No request times out during this test, so nothing can have waited for one.
  const settings = { streams: "orders", concurrency: 256, timeoutMs: 900_000 };
  for (const name of Object.keys(answers))
    await push.setSubscription({ ...settings, name, url: bad.url, secret: bad.secret });
  await log.append({ stream: "orders", records: Array.from({ length: backlog }, () => ({})) });
  await until(() => new Set(bad.requests.map(({ subscription }) => subscription)).size === 3);

  await push.setSubscription({ ...settings, name: "healthy", url: healthy.url, secret: healthy.secret });
  for (let count = 0; count < 20; count++) {
    await log.append({ stream: "orders", records: [{}] });
    assert.equal((await healthy.records(count + 1)).at(-1)?.offset, `${backlog + count}`);
  }

  const statusOf = async (name: string) => (await push.getSubscription({ name })).subscription;
  await until(async () => (await statusOf("endless"))?.lag === 0n);
  for (const name of ["silent", "slow"]) {
    const { lag, lastError } = (await statusOf(name)) ?? assert.fail(name);
    assert.deepEqual({ lag, lastError }, { lag: BigInt(backlog + 20), lastError: undefined });
  }
});

function endlessBody(): Readable {
  const chunk = Buffer.alloc(16 << 10);
  return new Readable({
    read() {
      setImmediate(() => this.push(chunk));
    },
  });
}
