/** A quota of bytes binds every kind of append that another node forwards to the leader. */
import assert from "node:assert/strict";
import { after, test } from "node:test";
import { createClient } from "@connectrpc/connect";
import { createGrpcTransport, Http2SessionManager } from "@connectrpc/connect-node";
import { pino } from "pino";
import { errorOf } from "../../src/client/append/joined-appends.ts";
import { toRequestError } from "../../src/client/index.ts";
import { createNode } from "../../src/node.ts";
import { LogService } from "../../src/wire/gen/tailrace/v1/log_pb.ts";
import { StreamService } from "../../src/wire/gen/tailrace/v1/stream_pb.ts";
import { smallLog, temporaryFolder } from "../support/data-folder.ts";

const anyPort = { host: "127.0.0.1", port: 0 };
const start = (nodeId: string, joining: { role: "voter" | "observer"; seeds: string[]; bootstrapExpect?: number }) =>
  createNode({
    nodeId,
    dataFolder: temporaryFolder(),
    log: smallLog,
    logger: pino({ level: "silent" }),
    listen: anyPort,
    cluster: { peerListen: anyPort, region: "", votersWanted: 1, ...joining },
  });

const voter = await start("voter", { role: "voter", seeds: [], bootstrapExpect: 1 });
await voter.ready;
const { servers } = (await (await fetch(`${voter.url}/v1/cluster`)).json()) as { servers: { peerAddress: string }[] };
// An observer leads no stream, so it forwards each append.
const observer = await start("observer", { role: "observer", seeds: servers.map(({ peerAddress }) => peerAddress) });
await observer.ready;
const baseUrl = `${observer.url}`;
const sessionManager = new Http2SessionManager(baseUrl);
const transport = createGrpcTransport({ baseUrl, sessionManager });
const [log, streams] = [createClient(LogService, transport), createClient(StreamService, transport)];
after(async () => {
  sessionManager.abort();
  await observer.close();
  await voter.close();
});
await streams.setQuota({ quota: { prefix: "u/{name}", maxBytes: 50_000n } });

const records = [{ value: new Uint8Array(30_000) }];
const appends: Record<string, (stream: string) => Promise<unknown>> = {
  Append: (stream) => log.append({ stream, records }),
  async AppendStream(stream) {
    async function* requests() {
      yield { stream, records };
    }
    for await (const _ of log.appendStream(requests()));
  },
  async AppendMany(stream) {
    for await (const { results } of log.appendMany({ appends: [{ stream, records }] }))
      for (const result of results) if (!result.appended) throw errorOf(result);
  },
};

for (const [rpc, append] of Object.entries(appends)) {
  test(`a forwarded ${rpc} that exceeds a quota of bytes stores nothing`, { timeout: 60_000 }, async () => {
    const name = `u/${rpc}`;
    await append(name);
    await assert.rejects(append(name), (error) => toRequestError(error).detail?.limit?.name === "quota_max_bytes");
    const { nextOffset } = await streams.closeStream({ name });
    assert.equal(nextOffset, 1n);
  });
}
