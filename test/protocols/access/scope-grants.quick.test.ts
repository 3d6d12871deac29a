/** Scopes and claims in the tokens, subscriptions, dead-letter routes, forks and sessions that a JWT creates. */
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import * as fs from "node:fs";
import * as path from "node:path";
import { after, before, test } from "node:test";
import { pino } from "pino";
import { createNode, type TailraceNode } from "../../../src/node.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { type PushReceiver, startPushReceiver } from "../../support/push-receiver.ts";
import { until } from "../../support/until.ts";
import { ask, askRpc, audience, bearer, type Credential, Credentials, issuer } from "../support/secured-node.ts";

const folder = temporaryFolder();
const keyFile = path.join(folder, "push.key");
const allow = ["read", "append", "create", "configure"];
const [a, b, dead, team] = ["users/ana/a", "users/ana/b", "users/ana/dead", "orgs/x/a"];
let known: Credentials;
let node: TailraceNode;
let receiver: PushReceiver;
let admin: Credential;

before(async () => {
  known = await Credentials.create(folder);
  fs.writeFileSync(keyFile, randomBytes(32).toString("base64"));
  receiver = await startPushReceiver();
  await start();
  admin = await known.certificate("root", { roles: ["admin"] });
  const rule = {
    subject: `jwt:${issuer}:*`,
    allow,
    streams: ["users/{sub}/*", "orgs/{claim.org}/*"],
    requireScope: true,
  };
  await rpc("AccessService/SetPolicy", { policy: JSON.stringify({ rules: [rule] }) }, admin);
  for (const name of [a, b, dead, team]) await rpc("StreamService/CreateStream", { name }, admin);
});
after(async () => {
  await node.close();
  await receiver.close();
});

async function start(): Promise<void> {
  node = await createNode({
    dataFolder: path.join(folder, "data"),
    listen: { host: "127.0.0.1", port: 0 },
    tls: { ...known.server, ca: known.authority.ca },
    tokens: { keySet: { file: known.keySet }, issuers: [issuer], audiences: [audience] },
    push: { keyFile, allow: ["127.0.0.1"] },
    logger: pino({ level: "silent" }),
  });
}

async function restart(): Promise<void> {
  await node.close();
  await start();
}

async function rpc(method: string, message: object, credential: Credential, expected = 200) {
  const { status, body } = await askRpc(node.url, method, message, credential);
  assert.equal(status, expected, body);
  return JSON.parse(body);
}

const ana = (streams: string[], org = "x") => known.token("ana", { org, tailrace_scope: [{ allow, streams }] });
const append = (stream: string) => rpc("LogService/Append", { stream, records: [{ value: "AA==" }] }, admin);

test("access tokens stay within the scope, and only JWTs that reach as far list and revoke them", async () => {
  const narrow = await ana([a]);
  // This scope is larger than an access token may be.
  const wide = await ana(["*", ...Array.from({ length: 40 }, (_, at) => `${"x".repeat(200)}/${at}`)]);
  const create = (stream: string, by: Credential, status?: number) =>
    rpc("AccessService/CreateToken", { allow: ["view"], streams: [stream] }, by, status);
  for (const outside of [b, `${a}*`]) await create(outside, narrow, 403);
  const [ofA, ofB, ofTeam] = [await create(a, narrow), await create(b, wide), await create(team, wide)];
  await restart();
  await rpc("LogService/Read", { stream: a }, bearer(known.none, ofA.token));
  await rpc("LogService/Read", { stream: b }, bearer(known.none, ofA.token), 403);
  await rpc("LogService/Read", { stream: team }, bearer(known.none, ofTeam.token));

  const listedBy = async (credential: Credential) => {
    const { tokens = [] } = await rpc("AccessService/ListTokens", {}, credential);
    return tokens.flatMap(({ streams }: { streams: string[] }) => streams);
  };
  const jwts = [wide, narrow, await ana(["*"], "y"), await known.token("ana", { org: "x" })];
  assert.deepEqual(await Promise.all(jwts.map(listedBy)), [[a, b, team], [a], [a, b], []]);
  await rpc("AccessService/RevokeToken", { id: ofB.accessToken.id }, narrow, 400);
  await rpc("AccessService/RevokeToken", { id: ofA.accessToken.id }, narrow);
});

test("a subscription keeps its owner's scope and name, but no claim", async () => {
  const [narrow, wide] = [await ana([a]), await ana(["*"])];
  const set = (fields: object, by: Credential, status?: number) =>
    rpc("PushService/SetSubscription", fields, by, status);
  const target = { url: receiver.url, secret: receiver.secret };
  await set({ name: "b", streams: b, ...target }, narrow, 403);
  assert.match((await set({ name: "team", streams: team, ...target }, wide, 403)).message, /claims other than "sub"/);
  await set({ name: "a", streams: a, ...target }, narrow);
  await set({ name: "b", streams: b, ...target }, wide);
  await restart();
  await append(a);
  await until(() => receiver.requests.length > 0);

  assert.equal((await rpc("PushService/ListSubscriptions", {}, narrow)).subscriptions.length, 1);
  await rpc("PushService/DeleteSubscription", { name: "b" }, narrow, 403);
  await set({ name: "b", takeOver: true }, narrow, 403);
  assert.match(
    (await set({ name: "a", deadLetterStream: dead }, wide, 403)).message,
    /the scope of the token that set/,
  );
  await set({ name: "a", deadLetterStream: dead, takeOver: true }, wide);
});

test("a dead-letter route needs both streams in the scope, and works after a restart", async () => {
  const group = { stream: b, group: "g" };
  const route = { ...group, deadLetterStream: dead, deliveriesMax: 1 };
  for (const one of [b, dead]) await rpc("ConsumerService/SetGroup", route, await ana([one]), 403);
  await rpc("ConsumerService/SetGroup", route, await ana([`${b}*`, dead]));
  await restart();
  await append(b);
  const { leaseId } = await rpc("ConsumerService/ReceiveRecords", group, admin);
  await rpc("ConsumerService/ReleaseRecords", { ...group, leaseId, offsets: ["0"] }, admin);
  assert.equal((await rpc("ConsumerService/ReceiveRecords", group, admin)).records, undefined);
  await until(async () => JSON.stringify(await rpc("LogService/Read", { stream: dead }, admin)).includes("AA=="));
});

test("a dead-letter route can't rest on a claim, even through an access token", async () => {
  const jwt = await ana(["*"]);
  const { token } = await rpc("AccessService/CreateToken", { allow, streams: [team, dead] }, jwt);
  for (const by of [jwt, bearer(known.none, token)]) {
    for (const [stream, deadLetterStream] of [
      [team, dead],
      [dead, team],
    ]) {
      const route = { stream, deadLetterStream, group: "g", deliveriesMax: 1 };
      assert.match((await rpc("ConsumerService/SetGroup", route, by, 403)).message, /claims other than "sub"/);
    }
  }
});

test("an access token for `create` gains no choice of settings", async () => {
  const name = "users/ana/new";
  const jwt = await known.token("ana", { tailrace_scope: [{ allow: ["contribute", "create"], streams: ["*"] }] });
  const { token } = await rpc("AccessService/CreateToken", { allow: ["create"], streams: [name] }, jwt);
  await rpc("StreamService/CreateStream", { name, settings: { idleTtlS: 1 } }, bearer(known.none, token), 403);
  await rpc("StreamService/CreateStream", { name }, bearer(known.none, token));
});

test("a fork needs both streams in the scope", async () => {
  const fork = { source: a, name: "users/ana/fork" };
  for (const one of [a, fork.name]) await rpc("StreamService/ForkStream", fork, await ana([one]), 403);
  await rpc("StreamService/ForkStream", fork, await ana([a, fork.name]));
});

test("a session keeps the scope", async () => {
  const { headers } = await ask(node.url, { method: "POST", path: "/v1/session" }, await ana([a]));
  const [cookie = ""] = String(headers["set-cookie"]).split(";");
  const session = { tls: known.none.tls, headers: { cookie, "sec-fetch-site": "same-origin" } };
  await rpc("LogService/Read", { stream: a }, session);
  await rpc("LogService/Read", { stream: b }, session, 403);
});

test("users can't take all the room for access tokens, however many sign up", async () => {
  const create = (user: string, by: Credential) => {
    const streams = Array.from({ length: 16 }, (_, at) => `users/${user}/${"x".repeat(220)}${at}`);
    return askRpc(node.url, "AccessService/CreateToken", { allow: ["view"], streams }, by);
  };
  const rule = { subject: `jwt:${issuer}:*`, allow, streams: ["users/{sub}/*"] };
  const { policy } = await rpc("AccessService/GetPolicy", {}, admin);
  await rpc(
    "AccessService/SetPolicy",
    { policy: JSON.stringify({ rules: [rule] }), expectedVersion: policy.version },
    admin,
  );
  let last = { status: 200, body: "" };
  for (let at = 0; last.status === 200; at++) last = await create(`u${at}`, await known.token(`u${at}`));
  assert.match(last.body, /tokens_of_users_max_bytes/);
  assert.equal((await create("operator", admin)).status, 200);
});
