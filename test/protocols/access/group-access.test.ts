/** Cursors, groups and tokens under an access policy: dead-letter routes, the operation `view`, and each client's share. */
import assert from "node:assert/strict";
import { after, before, beforeEach, describe, test } from "node:test";
import type { Operation } from "../../../src/access/operations.ts";
import type { Rule } from "../../../src/access/rule.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { payloadOf } from "../../support/streams.ts";
import { until } from "../../support/until.ts";
import {
  ask,
  bearer,
  type Credential,
  Credentials,
  type SecuredNode,
  startSecuredNode,
} from "../support/secured-node.ts";

const folder = temporaryFolder();
let known: Credentials;
let node: SecuredNode;
let admin: Credential;
let ana: Credential;
let worker: Credential;
let stream: string;
let dead: string;
let count = 0;

before(async () => {
  known = await Credentials.create(folder);
  const limits = { clientShareMaxPercent: 2 };
  node = await startSecuredNode(known, { roles: new Map(), rules: [] }, { limits });
  admin = await known.certificate("root", { roles: ["admin"] });
  ana = await known.certificate("ana");
  worker = await known.certificate("worker");
});
after(() => node.close());

beforeEach(async () => {
  stream = `orders/${++count}`;
  dead = `dead/${count}`;
  await (await node.streams.getForAppend(stream)).append(payloadOf("secret"));
  await node.streams.getForAppend(dead);
  allow(["configure", "read"]);
});

/** Sets what ana may do on the orders and on the dead letters. */
function allow(
  onOrders: readonly Operation[],
  onDead: readonly Operation[] = ["append"],
  blocked: string[] = [],
): void {
  const rules: Rule[] = [
    { subject: "cert:ana", allow: onOrders, streams: ["orders/*"] },
    { subject: "cert:ana", allow: onDead, streams: ["dead/*"] },
    { subject: "cert:worker", allow: ["read"], streams: ["orders/*"] },
  ];
  node.permissions.use({ roles: new Map(), rules, blocked });
}

async function rpc(name: string, message: object, credential: Credential) {
  const path = `/tailrace.v1.${name.includes("/") ? name : `ConsumerService/${name}`}`;
  const request = { method: "POST", path, type: "application/json", body: JSON.stringify(message) };
  const { status, body } = await ask(node.url, request, credential);
  return { status, ...JSON.parse(body) };
}

const onGroup = (name: string, credential: Credential, fields: object = {}) =>
  rpc(name, { stream, group: "g", ...fields }, credential);

const route = (credential: Credential) => onGroup("SetGroup", credential, { deadLetterStream: dead, deliveriesMax: 1 });

/** Fails the record once, and asks for it again. */
async function failOnce() {
  const { leaseId } = await onGroup("ReceiveRecords", worker);
  await onGroup("ReleaseRecords", worker, { leaseId, offsets: ["0"] });
  return await onGroup("ReceiveRecords", worker);
}

async function outcome() {
  const { records = [] } = await failOnce();
  const { group } = await onGroup("GetGroup", admin);
  return {
    moved: node.streams.get(dead).highWatermark,
    redelivered: records.length,
    stopped: group.deadLettersStopped,
  };
}

const moved = { moved: 1, redelivered: 0, stopped: undefined };
const stopped = { moved: 0, redelivered: 1, stopped: true };

async function tokenOfAna(expiresInS: number) {
  allow(["configure", "read", "append"], ["configure", "read", "append"]);
  const rights = { allow: ["configure", "read", "append"], streams: [stream, dead], expiresInS };
  const { token, accessToken } = await rpc("AccessService/CreateToken", rights, ana);
  const expired = async () => {
    await until(() => Date.now() > Date.parse(accessToken.expires));
    // A creation removes expired tokens.
    await rpc("AccessService/CreateToken", { allow: ["observe"] }, admin);
  };
  return { credential: bearer(known.none, token), id: accessToken.id, expired };
}

describe("a caller that may configure a stream but not read it", () => {
  test("can't route its records, or steer another caller's route", async () => {
    allow(["configure"], ["append", "read"]);
    assert.equal((await route(ana)).status, 403);
    await route(admin);
    assert.equal((await onGroup("SetGroup", ana, { leaseMs: 1_000, offset: "0" })).status, 403);
    assert.equal((await onGroup("SetGroup", ana, { deadLetterStream: "" })).status, 200);
  });

  test("learns nothing from the responses to its changes", async () => {
    allow(["configure"]);
    await onGroup("ReceiveRecords", worker);
    const streamId = String(node.streams.get(stream).id);
    assert.deepEqual((await onGroup("SetGroup", ana, { leaseMs: 2_000 })).group, {
      stream,
      streamId,
      name: "g",
      leaseMs: 2_000,
    });
    const cursor = { stream, cursor: "c", offset: "1" };
    await rpc("CommitCursor", cursor, worker);
    assert.equal((await rpc("SetCursor", cursor, ana)).cursor.committed, undefined);
  });

  test("can't find the end of the stream by trying offsets", async () => {
    allow(["configure"]);
    const cursor = { stream, cursor: "c", offset: "9" };
    assert.equal((await rpc("SetCursor", cursor, ana)).cursor?.offset, "9");
    assert.equal((await onGroup("SetGroup", ana, { offset: "9" })).group?.nextOffset, "9");
    assert.equal((await rpc("GetCursor", { stream, cursor: "c" }, worker)).cursor.offset, "1");
    assert.equal((await onGroup("GetGroup", worker)).group.nextOffset, "1");

    for (const seesOffsets of ["view", "append"] as const) {
      allow(["configure", seesOffsets]);
      assert.equal((await rpc("SetCursor", cursor, ana)).code, "out_of_range");
      assert.equal((await onGroup("SetGroup", ana, { offset: "9" })).code, "out_of_range");
    }
  });
});

describe("a dead-letter route", { timeout: 30_000 }, () => {
  const losses = {
    "is blocked": () => allow(["configure", "read"], ["append"], ["cert:ana"]),
    "may no longer read": () => allow(["configure"]),
    "may no longer configure": () => allow(["read"]),
    "may no longer append": () => allow(["configure", "read"], ["read"]),
  };
  for (const [name, lose] of Object.entries(losses)) {
    test(`stops when its setter ${name}, until another caller takes it over`, async () => {
      assert.equal((await route(ana)).status, 200);
      assert.equal((await route(admin)).status, 200);
      lose();
      assert.deepEqual(await outcome(), stopped);
      await onGroup("SetGroup", admin, { deadLetterStream: dead, offset: "0", takeOver: true });
      assert.deepEqual(await outcome(), moved);
    });
  }

  test("outlives the token that set it", { timeout: 30_000 }, async () => {
    const { credential, expired } = await tokenOfAna(6);
    assert.equal((await route(credential)).status, 200);
    await expired();
    assert.deepEqual(await outcome(), moved);
  });

  test("stays stopped after a revoked token would have expired", { timeout: 30_000 }, async () => {
    const { credential, id, expired } = await tokenOfAna(7);
    assert.equal((await route(credential)).status, 200);
    assert.equal((await route(ana)).status, 200);
    assert.equal((await rpc("AccessService/RevokeToken", { id }, ana)).status, 200);
    await expired();
    assert.deepEqual(await outcome(), stopped);
  });

  test("doesn't show its stream's settings to a worker that may only append there", async () => {
    dead += "/json";
    await rpc("StreamService/CreateStream", { name: dead, settings: { contentType: "application/json" } }, admin);
    await route(ana);
    const { leaseId } = await onGroup("ReceiveRecords", ana);
    await onGroup("ReleaseRecords", ana, { leaseId, offsets: ["0"] });
    assert.match((await onGroup("ReceiveRecords", ana)).message, /that stream did not accept it/);
  });

  test("shows a worker nothing of a stream that it has no rights on", async () => {
    await route(ana);
    await rpc("StreamService/DeleteStream", { name: dead }, admin);
    const answers = [await failOnce(), await onGroup("GetGroup", worker), await rpc("ListGroups", { stream }, worker)];
    assert.match(answers[0].message, /^Cannot move a record to the group's dead-letter stream/);
    assert.equal(answers[1].group.deadLetterStreamHidden, true);
    assert.doesNotMatch(JSON.stringify(answers), /dead\//);
  });
});

test("view reads records, and touches neither cursors nor groups", async () => {
  allow(["view"]);
  const { token } = await rpc("AccessService/CreateToken", { allow: ["view"], streams: [stream] }, worker);
  for (const credential of [ana, bearer(known.none, token)]) {
    assert.equal((await rpc("LogService/Read", { stream }, credential)).status, 200);
    assert.equal((await rpc("CommitCursor", { stream, cursor: "c", offset: "1" }, credential)).status, 403);
    assert.equal((await onGroup("ReceiveRecords", credential)).status, 403);
  }
  assert.equal((await rpc("AccessService/CreateToken", { allow: ["read"], streams: [stream] }, ana)).status, 403);
});

describe("a client that has used its share leaves room for others", () => {
  const share = /one client may use \d+ of \w+ \(client_share_max_percent is 2\)/;

  test("of the groups of a stream, also with its tokens, and keeps its groups", async () => {
    const receive = (group: string, credential: Credential) => rpc("ReceiveRecords", { stream, group }, credential);
    const { token } = await rpc("AccessService/CreateToken", { allow: ["read"], streams: [stream] }, worker);
    for (const group of ["a", "b"]) assert.equal((await receive(group, worker)).status, 200);
    assert.match((await receive("c", bearer(known.none, token))).message, share);
    assert.equal((await receive("a", worker)).status, 200);
    assert.equal((await receive("c", ana)).status, 200);
    await rpc("DeleteGroup", { stream, group: "a" }, admin);
    assert.equal((await receive("d", worker)).status, 200);
  });

  test("of the cursors of the cluster", { timeout: 60_000 }, async () => {
    const commit = (name: string, cursor: string, credential: Credential) =>
      rpc("CommitCursor", { stream: name, cursor }, credential);
    for (let at = 0; at < 10; at++) {
      const { name } = await node.streams.getForAppend(`orders/many/${at}`);
      await Promise.all(Array.from({ length: 20 }, (_, cursor) => commit(name, `c${cursor}`, ana)));
    }
    assert.match((await commit(stream, "c", ana)).message, /may use 200 of cursors_max/);
    assert.equal((await commit(stream, "c", admin)).status, 200);
  });

  test("of the access tokens", async () => {
    const rights = {
      allow: ["read"],
      streams: Array.from({ length: 15 }, (_, at) => `orders/${at}${"x".repeat(200)}`),
    };
    const create = (credential: Credential) => rpc("AccessService/CreateToken", rights, credential);
    for (const _ of [1, 2]) assert.equal((await create(worker)).status, 200);
    assert.match((await create(worker)).message, share);
    assert.equal((await create(admin)).status, 200);
  });
});

test("a token is rejected as the name of a cursor or group", async () => {
  const secret = "a".repeat(48);
  for (const name of [`tailrace_0123456789abcdef_${secret}`, `app/eyJhbGc.eyJzdWI.${secret}`]) {
    const answers = [
      await rpc("CommitCursor", { stream, cursor: name }, admin),
      await rpc("SetCursor", { stream, cursor: name }, admin),
      await rpc("ReceiveRecords", { stream, group: name }, admin),
      await rpc("SetGroup", { stream, group: name }, admin),
    ];
    for (const { message } of answers) assert.match(message, /…" is a token, not the name of a/);
  }
});
