/** A caller with `contribute` appends on every front and through every node, but can't end the stream. */

import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { after, before, test } from "node:test";
import { parsePolicy } from "../../../src/access/policy.ts";
import { http2 } from "../../../src/client/http2.ts";
import { connect, text } from "../../../src/client/index.ts";
import { AccessService } from "../../../src/wire/gen/tailrace/v1/access_pb.ts";
import { LogService } from "../../../src/wire/gen/tailrace/v1/log_pb.ts";
import { StreamService } from "../../../src/wire/gen/tailrace/v1/stream_pb.ts";
import {
  ask,
  askRpc,
  type Credential,
  Credentials,
  issuer,
  RpcCaller,
  rpcProtocols,
} from "../../protocols/support/secured-node.ts";
import { type Cluster, startCluster } from "../../support/cluster.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { until } from "../../support/until.ts";
import { optionsWithPolicy } from "../support/stored-policy.ts";

const options = { timeout: 180_000 };
const { append, appendStream, fence } = LogService.method;
const records = [{ value: "AA==" }];
const rules = [
  { subject: `jwt:${issuer}:member*`, allow: ["view", "contribute", "create"], streams: ["chats/*"] },
  { subject: "anonymous", allow: ["contribute"], streams: ["chats/open"] },
  { subject: "anonymous", allow: ["observe", "administer"] },
];
const callers: RpcCaller[] = [];
let cluster: Cluster;
let member: Credential;
let other: Credential;

before(async () => {
  const known = await Credentials.create(folder);
  member = await known.token("member");
  other = await known.token("member2");
  const policy = parsePolicy(JSON.stringify({ rules }));
  cluster = await startCluster(await optionsWithPolicy(folder, known, policy, []));
  const defaults = { prefix: "chats/", settings: { idleTtlS: 3600 } };
  await until(async () => (await askRpc(urlOf(0), "StreamService/SetDefaults", defaults, known.none)).status === 200);
  for (const at of [0, 1]) await until(async () => (await send(at, "PUT", "stream/chats/open")).ok);
}, options);
after(async () => {
  for (const caller of callers) caller.close();
  await cluster.close();
});
const folder = temporaryFolder();

function urlOf(at: number): string {
  return cluster.node(at).url;
}

function callerAt(at: number, protocol: (typeof rpcProtocols)[number] = "gRPC"): RpcCaller {
  const caller = new RpcCaller(urlOf(at), protocol, member);
  callers.push(caller);
  return caller;
}

async function send(at: number, method: string, path: string, body?: string, fields: Record<string, string> = {}) {
  const credential = { ...member, headers: { ...member.headers, ...fields } };
  const response = await ask(urlOf(at), { method, path: `/v1/${path}`, ...(body && { body }) }, credential);
  return { ...response, ok: response.status < 300 };
}

async function assertOpen(name: string, recordCount: number): Promise<void> {
  const { headers } = await send(0, "HEAD", `stream/${name}`);
  const end = Number(String(headers["stream-next-offset"]).split("_")[0]);
  assert.deepEqual([end, headers["stream-closed"], headers["stream-ttl"]], [recordCount, undefined, "3600"]);
}

for (const at of [0, 1]) {
  for (const [number, protocol] of rpcProtocols.entries()) {
    test(`${protocol} at node ${at}: a member begins a chat with the defaults, and can't end it`, options, async () => {
      const caller = callerAt(at, protocol);
      const stream = `chats/${at}-${number}`;
      const denied = async (...call: Parameters<RpcCaller["call"]>) =>
        assert.equal((await caller.call(...call)).error?.code, "permission_denied", JSON.stringify(call[1]));
      for (const settings of [{ idleTtlS: 1 }, { idleTtlS: 0 }, { retentionAgeS: 1 }]) {
        await denied(StreamService.method.createStream, { name: stream, settings });
        for (const method of [append, appendStream]) await denied(method, { stream, records, settings });
      }
      assert.equal((await caller.call(append, { stream, records })).error, undefined);
      assert.equal((await caller.call(append, { stream, records, settings: { idleTtlS: 1 } })).error, undefined);
      await denied(StreamService.method.closeStream, { name: stream });
      await denied(fence, { stream, token: "AA==" });
      for (const option of [{ close: true }, { writerSequence: "/w==" }]) {
        await denied(append, { stream, records, ...option });
        const answers = caller.answers(appendStream, [{ stream, records }, { records, ...option }, { records }]);
        await answers.next();
        await assert.rejects(answers.next(), /permission_denied/);
      }
      await assertOpen(stream, 4);
    });
  }

  test(`REST and Durable Streams at node ${at}: a denied request creates and stores nothing`, options, async () => {
    const name = `chats/http-${at}`;
    const [durable, rest] = [`stream/${name}`, `streams/${name}/records`];
    for (const fields of [
      { "stream-closed": "true" },
      { "stream-ttl": "1" },
      { "stream-expires-at": "2090-01-01T00:00:00Z" },
    ]) {
      assert.equal((await send(at, "PUT", durable, "a", fields)).status, 403);
    }
    assert.equal((await send(at, "POST", `${rest}?close=true`, "a")).status, 403);
    assert.equal((await send(at, "PUT", durable, "a")).status, 201);
    for (const fields of [{ "stream-closed": "true" }, { "stream-seq": "z" }]) {
      assert.equal((await send(at, "POST", durable, "a", fields)).status, 403);
    }
    assert.equal((await send(at, "POST", `${rest}?close=true&split=lines`, "a\n".repeat(10_001))).status, 403);
    for (const path of [durable, rest, `${rest}?split=lines`]) assert.ok((await send(at, "POST", path, "a")).ok);
    await assertOpen(name, 4);
  });
}

test("a member's access token has no more rights than the member", options, async () => {
  const tokenFor = async (...allow: string[]) => {
    const { answers } = await callerAt(0).call(AccessService.method.createToken, { allow, streams: ["chats/*"] });
    return answers[0] && { authorization: `Bearer ${answers[0]["token"]}` };
  };
  assert.equal(await tokenFor("append"), undefined);
  const [creator, contributor] = [await tokenFor("create"), await tokenFor("contribute")];
  assert.ok(creator && contributor);
  const responses = [
    await send(0, "PUT", "stream/chats/token", undefined, { ...creator, "stream-ttl": "1" }),
    await send(0, "PUT", "stream/chats/token", undefined, creator),
    await send(0, "POST", "stream/chats/token", "a", contributor),
  ];
  assert.deepEqual(
    responses.map(({ status }) => status),
    [403, 201, 204],
  );
});

test("each member has its own producer ids, on every front and node, and with its access tokens", options, async () => {
  const stream = "chats/producers";
  assert.ok((await send(0, "PUT", `stream/${stream}`)).ok);
  const id = createHash("sha256").update("p").digest().subarray(0, 16);
  const request = { stream, records, producer: { id: id.toString("base64") } };
  const ahead = { ...request, producer: { ...request.producer, epoch: 9 } };
  assert.equal((await askRpc(urlOf(0), "LogService/Append", ahead, other)).status, 200);
  const { answers } = await callerAt(0).call(AccessService.method.createToken, {
    allow: ["contribute"],
    streams: [stream],
  });
  const rest = `streams/${stream}/records?producer_id=${id.toString("hex")}&producer_sequence=0`;
  for (const at of [0, 1]) {
    for (const method of [append, appendStream])
      assert.equal((await callerAt(at).call(method, request)).error, undefined);
    assert.ok((await send(at, "POST", rest, "\0", { authorization: `Bearer ${answers[0]?.["token"]}` })).ok);
    const fields = { "producer-id": "p", "producer-epoch": "0", "producer-seq": "0" };
    assert.equal((await send(at, "POST", `stream/${stream}`, "\0", fields)).status, 204);
  }
  await assertOpen(stream, 2);
});

test("GetCaller lists the operation", options, async () => {
  const { answers } = await callerAt(0).call(AccessService.method.getCaller, {});
  assert.match(JSON.stringify(answers), /"operation":"contribute","streams":\["chats\/\*"\]/);
});

test("the client needs no other permission, and a writer's denied close loses no record", options, async () => {
  const tailrace = connect(urlOf(0), { http: http2({ ca: String(member.tls.ca) }) });
  try {
    const chat = tailrace.stream("chats/open", { codec: text });
    await chat.append("a");
    await chat.appendOnce([{ value: "b" }], { producer: "p", sequence: 0 });
    const writer = chat.writable({ keepOpen: true }).getWriter();
    await Promise.all([writer.write("c"), writer.close()]);
    const closing = chat.writable().getWriter();
    for (const value of "defgh") await closing.write(value);
    await assert.rejects(closing.close(), /stopped after 5 records/);
  } finally {
    await tailrace.close();
  }
  await assertOpen("chats/open", 8);
});
