/** The archive, as a caller with rights on one prefix uses and sees it. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { pino } from "pino";
import { createNode } from "../../../src/node.ts";
import { ArchiveService } from "../../../src/wire/gen/tailrace/v1/archive_pb.ts";
import { LogService } from "../../../src/wire/gen/tailrace/v1/log_pb.ts";
import { StreamService } from "../../../src/wire/gen/tailrace/v1/stream_pb.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { until } from "../../support/until.ts";
import { Credentials, RpcCaller, storePolicy } from "../support/secured-node.ts";

const folder = temporaryFolder();

test("the location and its errors are only for those who observe the cluster", { timeout: 120_000 }, async (t) => {
  const known = await Credentials.create(folder);
  const [dataFolder, location] = [path.join(folder, "data"), path.join(folder, "secret-place")];
  const rules = [
    { subject: "cert:ana", allow: ["create", "configure", "append", "read"], streams: ["ana/*"] },
    { subject: "cert:monitor", allow: ["observe"], streams: [] },
  ] as const;
  await storePolicy(dataFolder, { roles: new Map(), rules }, []);
  fs.writeFileSync(location, "not a folder");
  const lines: string[] = [];
  const node = await createNode({
    dataFolder,
    listen: { host: "127.0.0.1", port: 0 },
    tls: { ...known.server, ca: known.authority.ca },
    archive: { location },
    retentionIntervalMs: 50,
    logger: pino({ level: "info" }, { write: (line) => lines.push(line) }),
  });
  t.after(() => node.close());
  const callerOf = async (name: string, roles: string[] = []) => {
    const caller = new RpcCaller(node.url, "Connect JSON", await known.certificate(name, { roles }));
    return async (...call: Parameters<RpcCaller["call"]>) => JSON.stringify(await caller.call(...call));
  };
  const [ana, monitor, root] = [await callerOf("ana"), await callerOf("monitor"), await callerOf("root", ["admin"])];
  const { getArchiveStatus, listArchivedStreams, checkArchive, adoptArchive } = ArchiveService.method;
  const name = "ana/orders";
  const settings = { localRetentionBytes: 1 << 20, segmentMaxBytes: 1 << 20 };

  const rejected = await ana(StreamService.method.createStream, { name, settings });
  assert.match(rejected, /location can't be read by node/);
  assert.doesNotMatch(rejected, /secret-place/);
  assert.match(await monitor(getArchiveStatus, {}), /secret-place.*ENOTDIR/);

  fs.rmSync(location);
  fs.mkdirSync(location);
  assert.match(await ana(StreamService.method.createStream, { name, settings }), /"created":true/);
  const records = [{ value: Buffer.alloc(600_000).toString("base64") }];
  for (let i = 0; i < 8; i++) await ana(LogService.method.append, { stream: name, records });
  await until(async () => /"localStart"/.test(await ana(StreamService.method.getStream, { name })));
  assert.match(await ana(getArchiveStatus, {}), /permission_denied/);
  for (const caller of [ana, monitor]) {
    assert.match(await caller(listArchivedStreams, {}), /permission_denied/);
    assert.match(await caller(checkArchive, { name }), /permission_denied/);
    assert.match(await caller(ArchiveService.method.listStrandedObjects, {}), /permission_denied/);
    assert.match(await caller(ArchiveService.method.readStrandedObject, {}), /permission_denied/);
    assert.match(await caller(adoptArchive, {}), /permission_denied/);
  }
  assert.match(await root(ArchiveService.method.readStrandedObject, { key: "archive/owner" }), /invalid_argument/);
  assert.match(await root(adoptArchive, {}), /secret-place/);
  await until(() => lines.some((line) => /AdoptArchive/.test(line) && /"outcome":"ok"/.test(line)));

  fs.renameSync(location, `${location}-unmounted`);
  const failed = await ana(LogService.method.read, { stream: name, start: { offset: "0" } });
  assert.match(failed, /Cannot read the archived records/);
  assert.doesNotMatch(failed, /secret-place/);
});
