/** Every call passes through one Hono app and one pipeline, whichever front it arrives at. */
import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import type { MiddlewareHandler } from "hono";
import { bearerAuth } from "hono/bearer-auth";
import { Permissions } from "../../src/server/service/auth/permissions.ts";
import { LogService } from "../../src/wire/gen/tailrace/v1/log_pb.ts";
import { RpcCaller } from "./support/secured-node.ts";
import { startTestNode, type TestNode } from "./support/test-node.ts";

const protocols = ["gRPC", "gRPC-Web", "Connect JSON"] as const;
const oneRecord = { stream: "a", records: [{ value: "eA==" }] };

/** A node on which the subject `jwt:app` may do anything with the stream "a", and anonymous callers may only view it. */
async function securedNode(t: TestContext): Promise<TestNode> {
  const permissions = new Permissions();
  permissions.use({
    roles: new Map(),
    rules: [
      { subject: "jwt:app", allow: ["append", "read", "create", "delete"], streams: ["a"] },
      { subject: "anonymous", allow: ["view"], streams: ["a"] },
    ],
  });
  const node = await startTestNode({ permissions, isAudited: true });
  t.after(() => node.close());
  return node;
}

/** The samples of `tailrace_calls_total`, as `RPC PROTOCOL CODE`. */
async function countedCalls({ registry }: TestNode): Promise<string[]> {
  const { values = [] } = (await registry.getSingleMetric("tailrace_calls_total")?.get()) ?? {};
  return values.map(({ labels }) => `${labels["rpc"]} ${labels["protocol"]} ${labels["code"]}`);
}

function auditOf({ audited }: TestNode): string[] {
  return audited.map(
    ({ subject, method, operation, stream, outcome }) => `${subject} ${method} ${operation} ${stream} ${outcome}`,
  );
}

async function appendOver(protocol: (typeof protocols)[number], { url }: TestNode): Promise<string> {
  const caller = new RpcCaller(url, protocol, { tls: {}, headers: {} });
  const { error } = await caller.call(LogService.method.append, oneRecord).finally(() => caller.close());
  return error?.code ?? "ok";
}

function appendByRest({ url }: TestNode, headers: Record<string, string> = {}): Promise<Response> {
  return fetch(`${url}/v1/streams/a/records`, {
    method: "POST",
    headers: { "content-type": "text/plain", ...headers },
    body: "x",
  });
}

test("a denied call is counted and audited alike on every front", async (t) => {
  const counted: string[] = [];
  const audited: string[] = [];
  for (const front of [...protocols, "REST"] as const) {
    // The audit would aggregate equal entries of one node.
    const node = await securedNode(t);
    if (front === "REST") assert.equal((await appendByRest(node)).status, 401);
    else assert.equal(await appendOver(front, node), "unauthenticated");
    counted.push(...(await countedCalls(node)));
    audited.push(...auditOf(node));
  }
  assert.deepEqual(counted, [
    "LogService/Append grpc unauthenticated",
    "LogService/Append grpc-web unauthenticated",
    "LogService/Append connect unauthenticated",
    "rest/append rest unauthenticated",
  ]);
  // An RPC names its stream in the body, which is not read.
  const byRpc = "anonymous LogService/Append append  unauthenticated";
  assert.deepEqual(audited, [byRpc, byRpc, byRpc, "anonymous rest/append append a unauthenticated"]);
});

test("a request whose credential is rejected is counted, also by REST and on pages", async (t) => {
  const node = await securedNode(t);
  const headers = { authorization: "Bearer forged" };
  assert.equal((await appendByRest(node, headers)).status, 401);
  assert.equal((await fetch(`${node.url}/metrics`, { headers })).status, 401);
  assert.equal((await fetch(`${node.url}/healthz`, { headers })).status, 200);
  assert.deepEqual(await countedCalls(node), ["rest/append rest unauthenticated", "/metrics rest unauthenticated"]);
});

test("middleware that a program adds to the app sees the calls of every front on the node's own port", async (t) => {
  const node = await startTestNode();
  t.after(() => node.close());
  // The router is built by now.
  await fetch(`${node.url}/healthz`);
  const seen: string[] = [];
  node.api.app.use(async (c, next) => {
    seen.push(`${c.req.path} ${c.req.header("content-type")}`);
    await next();
    c.header("x-seen", "yes");
  });

  for (const protocol of protocols) assert.equal(await appendOver(protocol, node), "ok");
  const response = await appendByRest(node);

  assert.deepEqual([response.status, response.headers.get("x-seen")], [200, "yes"]);
  assert.deepEqual(seen, [
    "/tailrace.v1.LogService/Append application/grpc+proto",
    "/tailrace.v1.LogService/Append application/grpc-web+proto",
    "/tailrace.v1.LogService/Append application/json",
    "/v1/streams/a/records text/plain",
  ]);
});

test("middleware can read the response of an append, and clients get the same response with or without it", async (t) => {
  const node = await startTestNode();
  t.after(() => node.close());
  const append = async () => {
    const response = await appendByRest(node, { origin: "http://localhost:3000" });
    const headers = [...response.headers].filter(([name]) => !/^(date|content-length|tailrace-request-id)$/.test(name));
    return { status: response.status, headers, fields: Object.keys(await response.json()) };
  };
  const without = await append();
  const seen: unknown[] = [];
  node.api.app.use(async (c, next) => {
    await next();
    seen.push(c.res instanceof Response && (await c.res.clone().json()).nextOffset);
  });

  assert.deepEqual(await append(), without);
  assert.deepEqual(seen, ["2"]);
});

test("middleware can reject calls before they have any effect", async (t) => {
  const node = await startTestNode();
  t.after(() => node.close());
  node.api.app.use(bearerAuth({ token: "secret" }));

  for (const protocol of protocols) assert.equal(await appendOver(protocol, node), "unauthenticated");
  assert.equal((await appendByRest(node)).status, 401);
  assert.deepEqual(node.streams.list({ prefix: "", limit: 1 }).streams, []);
  assert.equal((await appendByRest(node, { authorization: "Bearer secret" })).status, 200);
});

test("middleware that never calls the next handler, or hides its parameters, is not skipped", async (t) => {
  const guard = bearerAuth({ token: "secret" });
  const forms: MiddlewareHandler[] = [async (c) => c.text("no", 401), (...args) => guard(...args)];
  for (const middleware of forms) {
    const node = await startTestNode();
    t.after(() => node.close());
    node.api.app.use(middleware);
    assert.deepEqual([await appendOver("gRPC", node), (await appendByRest(node)).status], ["unauthenticated", 401]);
  }
});

test("a route that a program adds doesn't hide those of the node", async (t) => {
  const node = await startTestNode();
  t.after(() => node.close());
  node.api.app.all("*", (c) => c.text("fallback"));
  const texts = ["/healthz", "/other"].map(async (path) => await (await fetch(node.url + path)).text());
  assert.deepEqual(await Promise.all(texts), ["ok\n", "fallback"]);
});

test("an RPC is served only under the exact spelling of its path", async (t) => {
  const node = await startTestNode();
  t.after(() => node.close());
  const request = { method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify(oneRecord) };
  const statuses = ["Append", "%41ppend"].map(
    async (name) => (await fetch(`${node.url}/tailrace.v1.LogService/${name}`, request)).status,
  );
  assert.deepEqual(await Promise.all(statuses), [200, 404]);
});

test("middleware that fails in a way that Hono doesn't catch fails only its request", async (t) => {
  const node = await startTestNode();
  t.after(() => node.close());
  node.api.app.use("/version", () => Promise.reject("not an Error"));
  node.api.app.use("/readyz", async (c, next) => {
    await next();
    await c.res.text();
  });

  assert.equal((await fetch(`${node.url}/version`)).status, 500);
  await assert.rejects(fetch(`${node.url}/readyz`));
  assert.equal((await fetch(`${node.url}/healthz`)).status, 200);
});

test("an escape before a stream's name doesn't become a part of that name", async (t) => {
  const node = await startTestNode();
  t.after(() => node.close());
  const statuses = ["/v1/%73treams/a", "/v1/%73tream/a"].map(
    async (path) => (await fetch(node.url + path, { method: "PUT" })).status,
  );
  assert.deepEqual(await Promise.all(statuses), [400, 400]);
  assert.deepEqual(node.streams.list({ prefix: "", limit: 1 }).streams, []);
});
