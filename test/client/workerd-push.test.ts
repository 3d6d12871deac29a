import assert from "node:assert/strict";
import { after, test } from "node:test";
import { connect } from "../../src/client/index.ts";
import { systemRandom } from "../../src/host/random.ts";
import { formatSecret, newSecret } from "../../src/push/secrets.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { startDev } from "../support/dev-cluster.ts";
import type { ServerProcess } from "../support/node-process.ts";
import { until } from "../support/until.ts";
import { bundleWorker, startWorker } from "../support/workerd.ts";

const folder = temporaryFolder();
const started: ServerProcess[] = [];
after(() => Promise.all(started.map((each) => each.end("SIGTERM"))));

test("a function in workerd receives a subscription's records, and rejects those of another", {
  timeout: 60_000,
}, async () => {
  const secret = formatSecret(newSecret(systemRandom));
  const script = bundleWorker(new URL("support/push-worker.ts", import.meta.url));
  const [dev, worker] = await Promise.all([
    startDev({ nodes: 1, push: true }),
    startWorker({ folder, script, env: { SECRET: secret } }),
  ]);
  started.push(dev, worker);
  await using tailrace = connect(dev.urls);
  const { push, log } = tailrace.services;
  await push.setSubscription({ name: "known", streams: "orders/*", url: worker.url, secret, batch: 10 });
  await push.setSubscription({ name: "unknown", streams: "orders/*", url: worker.url });
  const records = [
    { key: Uint8Array.of(0xff), value: Uint8Array.of(0, 0xfe) },
    { key: Uint8Array.of(0x61), value: new TextEncoder().encode("\ufeffgrüß 🙂") },
  ];
  await log.append({ stream: "orders/eu", records });

  const statusOf = async (name: string) => (await push.getSubscription({ name })).subscription;
  await until(async () => (await statusOf("known"))?.lastSuccess !== undefined);
  await until(async () => (await statusOf("unknown"))?.lastError?.status === 401);
  assert.deepEqual(
    await (await fetch(worker.url)).json(),
    records.map(({ key, value }, offset) => ({
      stream: "orders/eu",
      deliveries: 1,
      offset,
      key: [...key],
      value: [...value],
    })),
  );
});
