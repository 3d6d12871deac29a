/** One user takes all that it can of a pool. Other users and the backend, which has the same issuer, are still served. */
import assert from "node:assert/strict";
import * as http2 from "node:http2";
import * as net from "node:net";
import * as path from "node:path";
import { type TestContext, test } from "node:test";
import { pino } from "pino";
import { createNode, type NodeOptions } from "../../../src/node.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { ask, askRpc, audience, bearer, type Credential, Credentials, issuer } from "../support/secured-node.ts";

const options = { timeout: 60_000 };
const users = `jwt:${issuer}:*`;
const rules = [
  { subject: users, allow: ["view", "append", "create"], streams: ["users/{sub}/*"] },
  { subject: users, allow: ["view", "contribute", "create"], streams: ["chats/*"] },
  { subject: `jwt:${issuer}:app`, allow: ["view", "append", "create"], streams: ["users/*"] },
];
const known = await Credentials.create(temporaryFolder());
const [eve, bob, app] = await Promise.all([known.token("eve"), known.token("bob"), known.token("app")]);
const tokens = { keySet: { file: known.keySet }, issuers: [issuer], audiences: [audience] };

/** The test is a trusted proxy of the node, so it needs no TLS. */
async function start(t: TestContext, given: Partial<NodeOptions> = {}) {
  const audited: { subject: string; stream: string; outcome: string }[] = [];
  const write = (line: string) => void audited.push(...[JSON.parse(line).audit ?? []].flat());
  const node = await createNode({
    dataFolder: path.join(temporaryFolder(), "data"),
    listen: { host: "127.0.0.1", port: 0 },
    tls: { ...known.server, ca: known.authority.ca },
    trustedProxies: ["127.0.0.1"],
    tokens,
    logger: pino({}, { write }),
    ...given,
  });
  const opened: { destroy(): void }[] = [];
  t.after(async () => {
    for (const each of opened) each.destroy();
    await node.close();
  });
  const admin = await known.certificate("root", { roles: ["admin"] });
  await askRpc(node.url, "AccessService/SetPolicy", { policy: JSON.stringify({ rules }) }, admin);
  await askRpc(node.url, "StreamService/CreateStream", { name: "chats/1" }, admin);
  const port = Number(new URL(node.url).port);
  const track = <T extends net.Socket | http2.ClientHttp2Session>(connection: T) => {
    opened.push(connection);
    connection.on("error", () => {});
    return connection;
  };
  const session = () => track(http2.connect(`http://127.0.0.1:${port}`));
  const shared = session();
  const rpc = async (method: string, message: object, { headers }: Credential) => {
    const head = { ":method": "POST", ":path": `/tailrace.v1.${method}`, "content-type": "application/json" };
    const chunks = await shared
      .request({ ...head, ...headers })
      .end(JSON.stringify(message))
      .toArray();
    return JSON.parse(Buffer.concat(chunks).toString());
  };
  return { url: node.url, audited, rpc, session, socket: () => track(net.connect(port, "127.0.0.1")) };
}

const events = "/v1/streams/chats/1/records?follow=true";

function follow(session: http2.ClientHttp2Session, { headers }: Credential): Promise<number | undefined> {
  const stream = session.request({ ":path": events, ...headers }).end();
  return new Promise((resolve) => {
    stream
      .on("response", (head) => resolve(head[":status"]))
      .on("close", resolve)
      .on("error", () => {});
  });
}

const head = (line: string) =>
  `${line} HTTP/1.1\r\nhost: localhost\r\nauthorization: ${eve.headers["authorization"]}\r\n`;
const requests = {
  "event streams": `${head(`GET ${events}`)}\r\n`,
  "idle connections": `${head("GET /v1/streams/chats/1")}\r\n`,
  "slow uploads": `${head("POST /v1/streams/chats/1/records")}expect: 100-continue\r\ncontent-type: text/plain\r\ncontent-length: 9\r\n\r\n`,
  "HTTP/2 connections": undefined,
};
for (const [kind, request] of Object.entries(requests)) {
  test(`behind a proxy, a user's ${kind} give way to other users`, options, async (t) => {
    const node = await start(t, { api: { connectionsMax: 20 } });
    await node.rpc("StreamService/GetStream", { name: "chats/1" }, app);
    const mixed = node.session();
    assert.deepEqual([await follow(mixed, bob), await follow(mixed, eve)], [200, 200]);
    for (let count = 0; count < 30; count++) {
      if (request === undefined) await follow(node.session(), eve);
      else await new Promise((resolve) => node.socket().on("data", resolve).on("close", resolve).write(request));
    }
    assert.equal((await ask(node.url, { method: "GET", path: "/v1/streams/chats/1" }, bob)).status, 200);
    assert.equal(await follow(mixed, bob), 200);
    assert.equal((await node.rpc("StreamService/GetStream", { name: "chats/1" }, app)).stream.name, "chats/1");
  });
}

test("an issuer's users, with their access tokens, have smaller limits than the backend", options, async (t) => {
  const limits = { userCallsMax: 2, userAppendsMaxBytesPerS: 1 };
  const node = await start(t, { tokens: { ...tokens, userIssuers: [issuer] }, limits });
  const { token } = await node.rpc("AccessService/CreateToken", { allow: ["view"], streams: ["chats/1"] }, eve);
  const session = node.session();
  const statuses = [];
  for (const caller of [eve, eve, eve, bearer(eve, token), bob, app, app, app])
    statuses.push(await follow(session, caller));
  assert.deepEqual(statuses, [200, 200, 429, 429, 200, 200, 200, 200]);
  const append = (by: Credential) =>
    node.rpc("LogService/Append", { stream: "chats/1", records: [{ value: "x".repeat(400) }] }, by);
  for (const caller of [bob, app, app]) assert.equal((await append(caller)).message, undefined);
  assert.match((await append(bob)).message, /user_appends_max_bytes_per_s/);
  await assert.rejects(start(t, { tokens: { ...tokens, userIssuers: ["typo"] } }), /"typo" has no key set/);
});

test("a few users leave access tokens to the others, and all users leave the backend's share", options, async (t) => {
  const { rpc } = await start(t);
  const streams = Array.from({ length: 16 }, (_, at) => `chats/${"x".repeat(220)}${at}`);
  const takeAll = async (by: Credential) => {
    let count = 0;
    while ((await rpc("AccessService/CreateToken", { allow: ["view"], streams }, by)).token) count++;
    return count;
  };
  let served = 0;
  while ((await takeAll(await known.token(`u${served}`))) > 0) served++;
  assert.ok(served > 30, `${served} users got a token`);
  assert.equal(await takeAll(app), 25);
});

test("a user's calls get few audit entries, also with access tokens, and hide no other call", options, async (t) => {
  const { rpc, audited } = await start(t);
  const each = (count: number, call: (at: number) => Promise<unknown>) =>
    Promise.all(Array.from({ length: count }, (_, at) => call(at)));
  await each(30, (at) => rpc("StreamService/CreateStream", { name: `users/eve/${at % 3}` }, eve));
  const outcomes = audited.filter(({ subject }) => subject.endsWith("eve")).map(({ outcome }) => outcome);
  assert.deepEqual(outcomes.sort(), ["duplicate", "ok", "ok", "ok"]);
  const { token } = await rpc("AccessService/CreateToken", { allow: ["view"], streams: ["chats/1"] }, eve);
  for (const by of [eve, bearer(eve, token)]) await each(150, (at) => rpc("LogService/Read", { stream: `x${at}` }, by));
  assert.equal(audited.filter(({ subject }) => subject !== "cert:root").length, 99);
  await rpc("LogService/Read", { stream: "secret" }, bob);
  assert.equal(audited.at(-1)?.stream, "secret");
});

test("a member can't begin enough producers to make a chat forget those of the others", options, async (t) => {
  const { rpc } = await start(t);
  const append = (by: Credential, id: number, sequence = 0) => {
    const producer = { id: btoa(String(id).padStart(16)), sequence };
    return rpc("LogService/Append", { stream: "chats/1", records: [{}], producer }, by);
  };
  for (let at = 0; at < 2500; at += 100)
    await Promise.all(Array.from({ length: 100 }, (_, more) => append(eve, at + more)));
  assert.match((await append(eve, 2500)).message ?? "", /member_producers_max/);
  assert.equal((await append(eve, 7)).duplicate, true);
  assert.deepEqual([(await append(eve, 7, 1)).startOffset, (await append(bob, 2500)).startOffset], ["2500", "2501"]);
});
