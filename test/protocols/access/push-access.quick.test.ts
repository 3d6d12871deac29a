/** Subscriptions under an access policy, on a real node: who may use them, whose rights they have, and their secrets. */
import assert from "node:assert/strict";
import { randomBytes, X509Certificate } from "node:crypto";
import * as fs from "node:fs";
import * as path from "node:path";
import { after, before, beforeEach, describe, test } from "node:test";
import { pino } from "pino";
import { createNode, type TailraceNode } from "../../../src/node.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { type PushReceiver, startPushReceiver } from "../../support/push-receiver.ts";
import { until } from "../../support/until.ts";
import { ask, audience, bearer, type Credential, Credentials, issuer } from "../support/secured-node.ts";

const folder = temporaryFolder();
const dataFolder = path.join(folder, "data");
const logLines: string[] = [];
let known: Credentials;
let node: TailraceNode;
let receiver: PushReceiver;
let admin: Credential;
let ana: Credential;
let bob: Credential;
let name: string;
let count = 0;
let policyVersion = 0;

before(async () => {
  known = await Credentials.create(folder);
  const keyFile = path.join(folder, "push.key");
  fs.writeFileSync(keyFile, randomBytes(32).toString("base64"));
  receiver = await startPushReceiver();
  node = await createNode({
    dataFolder,
    listen: { host: "127.0.0.1", port: 0 },
    tls: { ...known.server, ca: known.authority.ca },
    tokens: { keySet: { file: known.keySet }, issuers: [issuer], audiences: [audience], rolesClaim: "roles" },
    push: { keyFile, allow: ["127.0.0.1"] },
    logger: pino({ level: "trace" }, { write: (line) => logLines.push(line) }),
  });
  admin = await known.certificate("root", { roles: ["admin"] });
  [ana, bob] = [await known.certificate("ana"), await known.certificate("bob")];
});
after(async () => {
  await node.close();
  await receiver.close();
});

beforeEach(async () => {
  name = `s${++count}`;
  receiver.requests.length = 0;
  receiver.answer = () => 204;
  await allow(rule("cert:ana", ["read", "configure"]));
});

const rule = (subject: string, allow: string[], streams = [`${name}/*`]) => ({ subject, allow, streams });

const allow = (...rules: object[]) => setPolicy({ rules });

async function setPolicy(policy: object): Promise<void> {
  const request = { policy: JSON.stringify(policy), expectedVersion: policyVersion++ };
  assert.equal((await rpc("AccessService/SetPolicy", request, admin)).status, 200);
}

async function rpc(method: string, message: object, credential: Credential) {
  const target = `/tailrace.v1.${method.includes("/") ? method : `PushService/${method}`}`;
  const request = { method: "POST", path: target, type: "application/json", body: JSON.stringify(message) };
  const { status, body } = await ask(node.url, request, credential);
  return { status, ...JSON.parse(body) };
}

const set = (credential: Credential, fields: object = {}) =>
  rpc(
    "SetSubscription",
    { name, streams: `${name}/*`, url: receiver.url, secret: receiver.secret, ...fields },
    credential,
  );
const show = async (credential = admin) => (await rpc("GetSubscription", { name }, credential)).subscription;
const append = (body: string, stream = `${name}/a`) =>
  ask(node.url, { method: "POST", path: `/v1/streams/${stream}/records`, body }, admin);

const changes = {
  SetSubscription: { batch: 2 },
  PauseSubscription: {},
  ResumeSubscription: {},
  RotateSecret: {},
  ReplaySubscription: { from: "2020-01-01T00:00:00Z" },
  DeleteSubscription: {},
};

describe("a subscription", () => {
  test("can be seen with read on all its streams, and changed only with configure too", async () => {
    await set(ana);
    const cases = [
      { rights: rule("cert:bob", ["view", "append", "create", "delete"]), maySee: false },
      { rights: rule("cert:bob", ["read", "configure"], [`${name}/a*`, name]), maySee: false },
      { rights: rule("cert:bob", ["configure"]), maySee: false },
      { rights: rule("cert:bob", ["read"]), maySee: true },
    ];
    for (const { rights, maySee } of cases) {
      await allow(rights);
      const { subscriptions = [] } = await rpc("ListSubscriptions", {}, bob);
      assert.deepEqual([(await show(bob)) !== undefined, subscriptions.length], [maySee, Number(maySee)]);
      for (const [method, fields] of Object.entries(changes)) {
        const { status, message } = await rpc(method, { name, ...fields }, bob);
        assert.deepEqual([method, status, message.includes(`${name}/`)], [method, 403, false]);
      }
    }
    await allow(rule("cert:bob", ["read", "configure"]));
    for (const [method, fields] of Object.entries(changes)) {
      assert.deepEqual([method, (await rpc(method, { name, ...fields }, bob)).status], [method, 200]);
    }
  });

  test("names the permission that a caller lacks", async () => {
    await set(ana);
    for (const [has = "", lacks] of [
      ["configure", "read"],
      ["read", "configure"],
    ]) {
      await allow(rule("cert:bob", [has]));
      for (const [method, fields] of Object.entries(changes)) {
        const { message } = await rpc(method, { name, ...fields }, bob);
        assert.deepEqual([method, message.match(/"(read|configure)"/)?.[1]], [method, lacks]);
      }
    }
  });

  test("can't be taken over by naming other streams", async () => {
    await set(ana);
    await allow(rule("cert:bob", ["read", "configure"], ["bob/*"]));
    const taken = await set(bob, { streams: "bob/*" });
    const wide = await set(bob, { name: "wide", streams: "b*" });
    assert.deepEqual([taken.status, wide.status], [403, 403]);
    assert.match(taken.message, /the name belongs to a subscription of other streams/);
    assert.match(wide.message, /"wide" of "b\*": no rule/);
  });

  test("needs append on its dead-letter stream, whose name other readers don't see", async () => {
    await append("x", "dead");
    assert.equal((await set(ana, { deadLetterStream: "dead" })).status, 403);
    assert.equal((await set(admin, { deadLetterStream: "dead" })).status, 200);
    const { deadLetterStream, deadLetterStreamHidden } = await show(ana);
    assert.deepEqual([deadLetterStream, deadLetterStreamHidden], [undefined, true]);
    assert.equal((await rpc("SetSubscription", { name, deliveriesMax: 1 }, ana)).status, 403);
    assert.equal((await rpc("ReplaySubscription", { name, deadLetters: true }, ana)).status, 403);
  });

  test("tells nothing about a hidden dead-letter stream in its reason, or in the error of an earlier replay", async () => {
    await append("x", "secret");
    receiver.answer = () => 500;
    await set(admin, { deadLetterStream: "secret", deliveriesMax: 1 });
    await rpc("StreamService/CloseStream", { name: "secret" }, admin);
    await append("1");
    await until(async () => /"secret": it is closed/.test((await show()).reason));
    assert.match((await show(ana)).reason, /^The dead-letter stream can't be used/);
    await allow(rule("cert:ana", ["read"]), rule("cert:bob", ["read"]), rule("cert:bob", ["append"], ["secret"]));
    assert.match((await show(bob)).reason, /^Dead letters can't be moved\. Ask an administrator/);

    await rpc("ReplaySubscription", { name, deadLetters: true }, admin);
    await until(async () => (await show()).lastError?.stream === "secret");
    await rpc("PauseSubscription", { name }, admin);
    assert.equal((await rpc("SetSubscription", { name, deadLetterStream: "" }, admin)).status, 200);
    assert.doesNotMatch(JSON.stringify(await show(ana)), /"secret"/);
  });

  test("has groups that workers can neither see nor use", async () => {
    await set(ana);
    await append("1");
    await receiver.records(1);
    assert.equal((await rpc("ConsumerService/ListGroups", {}, admin)).groups, undefined);
  });
});

describe("the owner of a subscription", () => {
  test("must be allowed to read at each delivery, and loses no record meanwhile", async () => {
    await set(ana);
    await append("1");
    await receiver.records(1);
    await allow();
    await append("2");
    await until(async () => (await show()).lag === "1");
    const { state, reason } = await show();
    assert.deepEqual([state, receiver.requests.length], ["SUBSCRIPTION_STATE_BLOCKED", 1]);
    assert.match(reason, /The owner "cert:ana" may not read/);
    await allow(rule("cert:ana", ["read"]));
    assert.equal((await receiver.records(2))[1]?.value, "2");
  });

  test("is the caller that sets a new URL, which gets none of the previous headers", async () => {
    await allow(rule("cert:ana", ["read", "configure"]), rule("cert:bob", ["read", "configure"]));
    await set(ana, { headers: { headers: [{ name: "Authorization", value: "Bearer of-ana" }] } });
    await append("1");
    await receiver.records(1);
    const { subscription, headersDropped } = await set(bob, { url: `${receiver.url}/bob` });
    assert.deepEqual([subscription.owner, headersDropped], ["cert:bob", true]);
    await append("2");
    await receiver.records(2);
    assert.deepEqual(
      receiver.requests.map((request) => [request.path, request.headers["authorization"]]),
      [
        ["/", "Bearer of-ana"],
        ["/bob", undefined],
      ],
    );
  });

  test("stays checked after the edits of an administrator, until a takeover", async () => {
    const deadLetterStream = `${name}-dead`;
    await append("x", deadLetterStream);
    await set(ana);
    assert.match((await set(admin, { deadLetterStream })).message, /The owner "cert:ana" may not append/);
    const rules = [rule("cert:ana", ["read", "configure", "append"], [`${name}*`])];
    await setPolicy({ rules });
    const edit = async (fields: object) => (await rpc("SetSubscription", { name, ...fields }, admin)).subscription;
    const headers = { headers: [{ name: "x-key", value: "1" }] };
    const sameUrls = [receiver.url, receiver.url.toUpperCase(), `${receiver.url}#a`, `${receiver.url}?key=2`].map(
      (url) => ({ url }),
    );
    for (const fields of [{ timeoutMs: 5000 }, {}, { headers }, { deadLetterStream }, ...sameUrls]) {
      assert.equal((await edit(fields)).owner, "cert:ana", JSON.stringify(fields));
    }
    await setPolicy({ rules, blocked: ["cert:ana"] });
    await append("1");
    await until(async () => (await show()).lag === "1");
    assert.deepEqual([(await edit({ batch: 2 })).state, receiver.requests.length], ["SUBSCRIPTION_STATE_BLOCKED", 0]);
    assert.equal((await edit({ takeOver: true })).owner, "cert:root");
    await receiver.records(1);
  });

  test("stays checked after another caller has removed its dead-letter stream", async () => {
    const deadLetterStream = `${name}-dead`;
    await append("x", deadLetterStream);
    await allow(rule("cert:ana", ["read", "configure", "append"], [`${name}*`]));
    await set(ana, { deadLetterStream });
    await allow(rule("cert:bob", ["read", "configure"]));
    const { subscription } = await rpc("SetSubscription", { name, deadLetterStream: "", deliveriesMax: 1 }, bob);
    assert.match(subscription.reason, /The owner "cert:ana" may not read/);
    assert.equal((await rpc("SetSubscription", { name, deadLetterStream }, bob)).status, 403);
  });

  test("keeps its certificate when another one of its name edits, unless that gives the URL", async () => {
    await set(ana);
    const renewed = await known.certificate("ana");
    await rpc("SetSubscription", { name, batch: 2 }, renewed);
    const { serialNumber } = new X509Certificate(String(ana.tls.cert));
    await setPolicy({ rules: [rule("cert:ana", ["read", "configure"])], blocked: [`serial:${serialNumber}`] });
    assert.equal((await show()).state, "SUBSCRIPTION_STATE_BLOCKED");
    assert.equal((await set(renewed)).subscription.state, "SUBSCRIPTION_STATE_ACTIVE");
  });

  test("lends its rights to no caller who redirects records by headers or dead letters", async () => {
    const deadLetterStream = `${name}-dead`;
    await append("x", deadLetterStream);
    await allow(rule("cert:*", ["read", "configure", "append"], [`${name}*`]));
    const account = (value: string) => ({ headers: { headers: [{ name: "x-account", value }] } });
    await set(ana, account("ana"));
    assert.equal((await set(bob, account("ana"))).subscription.owner, "cert:ana");
    for (const fields of [account("bob"), { deadLetterStream }, { url: `${receiver.url}?account=bob` }])
      assert.equal((await set(bob, fields)).status, 403);
    assert.equal((await set(bob, { ...account("bob"), takeOver: true })).subscription.owner, "cert:bob");
  });

  test("gets no rights from the roles in its credential", async () => {
    const carla = await known.token("carla", { roles: ["billing"] });
    await allow(rule("role:billing", ["read", "configure"]));
    const { status, message } = await set(carla);
    assert.deepEqual([status, /roles in a credential don't count/.test(message)], [403, true]);
    await allow(rule("role:billing", ["read", "configure"]), rule(`jwt:${issuer}:carla`, ["read"]));
    assert.equal((await set(carla)).status, 200);
    await allow(rule("role:billing", ["read", "configure"]));
    assert.equal((await show()).state, "SUBSCRIPTION_STATE_BLOCKED");
  });

  test("can't be an access token", async () => {
    const { token } = await rpc(
      "AccessService/CreateToken",
      { allow: ["read", "configure"], streams: [`${name}/*`] },
      ana,
    );
    const holder = bearer(known.none, token);
    assert.match((await set(holder)).message, /an access token can't own a subscription/);
    await set(ana);
    assert.match((await rpc("SetSubscription", { name, batch: 2 }, holder)).message, /an access token can't own/);
    for (const secret of ["", `whsec_${randomBytes(32).toString("base64")}`]) {
      const { status, message } = await rpc("RotateSecret", { name, secret }, holder);
      assert.deepEqual([status, /an access token can't/.test(message)], [403, true]);
    }
  });
});

describe("a worker on a pattern", () => {
  const pull = (credential: Credential, fields: object = {}) =>
    rpc("SetSubscription", { name, streams: `${name}/*`, pull: true, ...fields }, credential);
  const work = (method: string, credential: Credential, fields: object = {}) =>
    rpc(`ConsumerService/${method}`, { stream: `${name}/*`, group: name, ...fields }, credential);
  const receive = (credential: Credential) => work("ReceiveRecords", credential, { waitMs: 5_000, leaseMs: 900_000 });
  const untilWaiting = () => until(async () => (await show()).waitingCalls === 1);
  const deliveriesOf = ({ records = [] }: { records?: { deliveries: number }[] }) =>
    records.map((each) => each.deliveries);

  test("gets nothing without read on the whole pattern, and changes no lease", async () => {
    await pull(ana);
    await append("1");
    await allow(rule("cert:ana", ["read"]), rule("cert:bob", ["read", "configure"], [`${name}/a*`]));
    assert.deepEqual([(await receive(bob)).status, (await pull(bob)).status], [403, 403]);
    const narrower = await work("ReceiveRecords", bob, { stream: `${name}/a*` });
    assert.deepEqual([narrower.status, narrower.message.includes(`${name}/*`)], [400, false]);
    const { streamId, leaseId, ...lease } = await receive(ana);
    assert.deepEqual(deliveriesOf(lease), [1]);
    for (const method of ["AcknowledgeRecords", "ReleaseRecords", "ExtendLease"]) {
      const fields = { streamId, leaseId, offsets: [0] };
      const responses = [await work(method, bob, fields), await work(method, bob, { ...fields, stream: `${name}/a*` })];
      assert.deepEqual([method, ...responses.map(({ status }) => status)], [method, 403, 400]);
    }
    assert.equal((await show()).lag, "1");
  });

  test("loses its waiting call with its permission, and doesn't depend on the owner's", async () => {
    await pull(ana);
    const waiting = receive(ana);
    await untilWaiting();
    await allow(rule("cert:ana", ["read"], [`${name}/a`]), rule("cert:bob", ["read"]));
    await append("1");
    assert.deepEqual([(await waiting).status, deliveriesOf(await receive(bob))], [403, [1]]);
    assert.equal((await show()).state, "SUBSCRIPTION_STATE_ACTIVE");
  });

  test("can't take the records of a webhook, or turn one kind into the other", async () => {
    await set(ana);
    assert.match((await receive(ana)).message, /sends to a URL/);
    assert.match((await pull(ana)).message, /sends to a URL, which can't be changed/);
    await rpc("DeleteSubscription", { name }, ana);
    await pull(ana);
    assert.match((await set(ana)).message, /it applies to webhooks/);
  });

  test("may be an access token, which can't set dead letters", async () => {
    const dead = `${name}-dead`;
    await append("1", dead);
    const rights = { allow: ["read", "configure", "append"], streams: [`${name}*`] };
    await allow({ subject: "cert:ana", ...rights });
    const holder = bearer(known.none, (await rpc("AccessService/CreateToken", rights, ana)).token);
    assert.equal((await pull(holder, { deadLetterStream: dead })).status, 403);
    assert.equal((await pull(holder)).subscription.owner, "cert:ana");
    assert.equal((await pull(holder, { takeOver: true })).status, 403);
    assert.equal((await pull(ana, { deadLetterStream: dead })).status, 200);
    assert.equal((await pull(holder, { deliveriesMax: 1 })).status, 403);
    await append("1");
    assert.deepEqual(deliveriesOf(await receive(holder)), [1]);
  });

  test("moves dead letters only with the rights of the caller who set their stream", async () => {
    const dead = `${name}-dead`;
    await rpc("StreamService/CreateStream", { name: dead }, admin);
    await pull(admin);
    await allow(rule("cert:ana", ["read", "configure"]), rule("cert:ana", ["append"], [dead]));
    assert.equal((await pull(ana, { deadLetterStream: dead })).subscription.owner, "cert:ana");
    await allow(rule("cert:bob", ["read"]));
    await append("1");
    const { streamId, leaseId } = await receive(bob);
    await work("ReleaseRecords", bob, { streamId, leaseId, offsets: [0], dead: true });
    const waiting = receive(bob);
    await until(async () => /may not read/.test((await show()).reason ?? ""));
    await append("2", `${name}/b`);
    assert.equal((await waiting).stream, `${name}/b`);
    assert.equal((await rpc("StreamService/GetStream", { name: dead }, admin)).stream.highWatermark, undefined);
  });

  test("gets replayed dead letters only if it may read their stream", async () => {
    const dead = `${name}-dead`;
    await append("letter", dead);
    await pull(admin, { deadLetterStream: dead });
    await allow(rule("cert:ana", ["read"], [`${name}*`]), rule("cert:bob", ["read"]));
    const waiting = receive(bob);
    await untilWaiting();
    await rpc("ReplaySubscription", { name, deadLetters: true }, admin);
    await append("1");
    assert.equal((await waiting).stream, `${name}/a`);
    const { stream, streamId, leaseId } = await receive(ana);
    const lostTo = async (credential: Credential) =>
      (await work("AcknowledgeRecords", credential, { streamId, leaseId, offsets: [0] })).lostOffsets;
    assert.deepEqual([stream, await lostTo(bob), await lostTo(ana)], [dead, ["0"], undefined]);
  });
});

test("secrets are in the first response only, and in no log or file", async () => {
  const hidden = {
    url: `${receiver.url}/path-of-hook?key=in-query`,
    headers: { headers: [{ name: "x-key", value: "in-header" }] },
  };
  const { secret } = await set(ana, { ...hidden, secret: "" });
  receiver.secret = secret;
  receiver.answer = () => 500;
  await append("1");
  await until(async () => (await show()).lastError !== undefined);
  const { secret: rotated } = await rpc("RotateSecret", { name }, ana);
  const responses = [
    await set(ana, { ...hidden, secret: "" }),
    await set(ana, { ...hidden, secret }),
    await rpc("ListSubscriptions", {}, admin),
    await rpc("PauseSubscription", { name }, admin),
    await rpc("DebugService/GetDiagnostics", {}, admin),
  ];
  const files = fs.readdirSync(dataFolder, { recursive: true, withFileTypes: true }).filter((file) => file.isFile());
  const stored = files.map((file) => fs.readFileSync(path.join(file.parentPath, file.name)));
  assert.ok(stored.some((bytes) => bytes.includes(`subscription/${name}`)));
  const places = [Buffer.from(JSON.stringify(responses)), Buffer.from(logLines.join()), ...stored];
  const encoded = [secret, rotated].map((text) => text.slice("whsec_".length));
  for (const text of [
    "path-of-hook",
    "in-query",
    "in-header",
    ...encoded,
    ...encoded.map((each) => Buffer.from(each, "base64")),
  ]) {
    assert.equal(
      places.findIndex((bytes) => bytes.includes(text)),
      -1,
      String(text),
    );
  }
});
