/** Subscriptions over REST. */
import assert from "node:assert/strict";
import * as path from "node:path";
import { after, test } from "node:test";
import { temporaryFolder } from "../support/data-folder.ts";
import { startNode } from "../support/node-process.ts";
import { pushArgs } from "../support/push-node.ts";
import { startPushReceiver } from "../support/push-receiver.ts";

const folder = temporaryFolder();
const node = await startNode({ data: path.join(folder, "data"), args: pushArgs(folder) });
const receiver = await startPushReceiver();
after(() => Promise.all([node.end("SIGKILL"), receiver.close()]));

/** @param route The method, and the path after `/v1/subscriptions`. */
async function ask(route: string, body?: object | string, headers: Record<string, string> = {}) {
  const [method = "", rest = ""] = route.split(" ");
  const sent = typeof body === "object" ? JSON.stringify(body) : (body ?? null);
  const response = await fetch(`${node.url}/v1/subscriptions${rest}`, { method, body: sent, headers });
  assert.equal(response.headers.get("cache-control"), "private, no-store", route);
  const text = await response.text();
  return { status: response.status, text, json: JSON.parse(text) };
}

const append = (stream: string) => fetch(`${node.url}/v1/streams/${stream}/records`, { method: "POST", body: "x" });

test("a subscription is created, paused, resumed, rotated, replayed and deleted", async () => {
  const headers = { headers: [{ name: "x-key", value: "hunter2" }] };
  const { json: set } = await ask("PUT /billing", { streams: "orders/*", url: `${receiver.url}/hunter2`, headers });
  assert.equal(set.created, true);
  receiver.secret = set.secret;
  await append("orders/eu");
  await receiver.records(1);
  assert.equal(receiver.requests[0]?.headers["x-key"], "hunter2");

  const { json: changed } = await ask("PUT /%62illing", { name: "billing", batch: 5 });
  assert.deepEqual([changed.created, changed.secret, changed.subscription.batch], [false, "", 5]);
  assert.equal((await ask("POST /billing/pause")).json.subscription.state, "SUBSCRIPTION_STATE_PAUSED");
  receiver.secret = (await ask("POST /billing/rotate")).json.secret;
  await ask("POST /billing/replay", { from: "1970-01-01T00:00:00Z" });
  assert.equal((await ask("POST /billing/resume")).json.subscription.state, "SUBSCRIPTION_STATE_ACTIVE");
  await receiver.records(2);
  for (const route of ["GET /billing", "GET"]) {
    const { text } = await ask(route);
    assert.match(text, /"name":"billing"/);
    assert.doesNotMatch(text, /whsec_|hunter2/);
  }

  assert.deepEqual((await ask("DELETE /billing")).json, { deleted: true });
  assert.deepEqual((await ask("DELETE /billing")).json, { deleted: false });
  const { status, json } = await ask("GET /billing");
  assert.deepEqual([status, json.reason], [404, "REASON_SUBSCRIPTION_NOT_FOUND"]);
});

test("the list has pages, and the last one has no token", async () => {
  // A name may equal the last segment of a route.
  for (const name of ["pause", "rotate"]) await ask(`PUT /${name}`, { streams: name, url: receiver.url });
  const { json: first } = await ask("GET ?page_size=1");
  const { json: last } = await ask(`GET ?page_token=${first.nextPageToken}`);
  assert.deepEqual([first.subscriptions[0].name, last.subscriptions[0].name], ["pause", "rotate"]);
  assert.deepEqual(Object.keys(last), ["subscriptions", "enabled"]);
});

test("a bad request changes nothing, and its error quotes no secret", async () => {
  const valid = { streams: "a", url: receiver.url };
  const requests = [
    ["PUT /a", '{"secret": hunter2}', 400, "Invalid body"],
    ["PUT /a", { ...valid, headers: { headers: "hunter2" } }, 400, "Invalid headers"],
    ["PUT /a", { ...valid, secret: "hunter2" }, 400, "Invalid secret"],
    ["PUT /a", { ...valid, name: "b" }, 400, "Invalid name: it differs"],
    ["PUT /a?secret=hunter2", valid, 400, "secret"],
    ["PUT /a%2Fb", valid, 400, "Invalid name"],
    ["PUT /%ff", valid, 400, "invalid % escape"],
    ["POST /a/rotate", "hunter2", 400, "Invalid body"],
    ["POST /a/replay", "{", 400, "Invalid body"],
    ["POST /a/replay", "", 400, "Invalid from"],
    ["POST /a", valid, 405, "use GET, PUT, DELETE"],
    ["GET /a/pause", undefined, 405, "use POST"],
  ] as const;
  for (const [route, body, status, fault] of requests) {
    const { text, json } = await ask(route, body);
    assert.ok(json.status === status && json.message.includes(fault) && !text.includes("hunter2"), `${route}: ${text}`);
  }
  assert.equal((await ask("PUT /a", valid, { origin: "https://other.example" })).status, 403);
  assert.equal((await ask("GET /a")).status, 404);
});

test("Connect's JSON quotes no secret of a malformed request either", async () => {
  for (const rpc of ["SetSubscription", "RotateSecret"]) {
    const request = { method: "POST", headers: { "content-type": "application/json" }, body: '{"secret": hunter2}' };
    const response = await fetch(`${node.url}/tailrace.v1.PushService/${rpc}`, request);
    assert.match(await response.text(), /"Invalid body: it is not valid JSON \(not quoted/);
  }
  assert.ok(!node.output().includes("hunter2"));
});
