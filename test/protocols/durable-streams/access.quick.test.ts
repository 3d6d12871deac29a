/** The access policy and the audit log apply to the protocol. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import type { routes } from "../../../src/server/front/durable-streams/routes.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { until } from "../../support/until.ts";
import { type AuditedNode, startAuditedNode } from "../support/audited-node.ts";
import { ask, type Credential, Credentials } from "../support/secured-node.ts";
import type { Fields } from "./requests.ts";

const options = { timeout: 60_000 };
const operations = ["create", "append", "contribute", "view", "read", "delete"] as const;
const policy = {
  blocked: [],
  roles: new Map(),
  rules: [
    ...operations.map((operation) => ({ subject: `cert:${operation}`, allow: [operation], streams: ["own/*"] })),
    { subject: "cert:owner", allow: operations, streams: ["own/*"] },
    { subject: "cert:owner", allow: ["read"] as const, streams: ["shared/*"] },
    { subject: "anonymous", allow: ["view"] as const, streams: ["public/*"] },
  ],
};

let known: Credentials;
let node: AuditedNode;
const callers: Record<string, Credential> = {};
before(async () => {
  known = await Credentials.create(folder);
  for (const name of [...operations, "owner"]) callers[name] = await known.certificate(name);
  callers["admin"] = await known.certificate("admin", { roles: ["admin"] });
  callers["nobody"] = known.none;
  node = await startAuditedNode(folder, known, policy, []);
});
after(() => node.close());
// Hooks run in order, so the folder is removed after the node has closed.
const folder = temporaryFolder();

function send(caller: string, method: string, target: string, body?: string, headers: Fields = {}) {
  const { tls } = callers[caller] as Credential;
  return ask(node.url, { method, path: `/v1/stream/${target}`, ...(body && { body }) }, { tls, headers });
}

/** A request for each route, and the callers that get through. */
const requests: Record<keyof typeof routes | "SSE" | "catch-up", [method: string, query: string, allowed: string[]]> = {
  PUT: ["PUT", "", ["create"]],
  POST: ["POST", "", ["append", "contribute"]],
  GET: ["GET", "?offset=-1&live=long-poll", ["view", "read"]],
  "catch-up": ["GET", "?offset=-1", ["view", "read"]],
  SSE: ["GET", "?offset=-1&live=sse", ["view", "read"]],
  HEAD: ["HEAD", "", ["view", "read"]],
  DELETE: ["DELETE", "", ["delete"]],
};

for (const [route, [method, query, allowed]] of Object.entries(requests)) {
  test(`${route} needs its permission, whether or not the stream exists`, options, async () => {
    const body = method === "POST" ? "more" : undefined;
    for (const name of [`own/${route}`, `other/${route}`]) {
      await send("admin", "PUT", name, "secret", route === "SSE" ? { "stream-closed": "true" } : {});
    }
    for (const caller of [...operations, "nobody"]) {
      const denial = caller === "nobody" ? 401 : 403;
      const { status } = await send(caller, method, `own/${route}${query}`, body);
      assert.equal(status < 300 ? "allowed" : status, allowed.includes(caller) ? "allowed" : denial, caller);
      for (const name of [`other/${route}`, "other/missing"]) {
        assert.equal((await send(caller, method, name + query, body)).status, denial, `${caller} ${name}`);
      }
    }
  });
}

test("a PUT with a body or a close needs `append`, and creates nothing without it", options, async () => {
  assert.equal((await send("create", "PUT", "own/filled", "body")).status, 403);
  assert.equal((await send("create", "PUT", "own/filled", undefined, { "stream-closed": "true" })).status, 403);
  assert.equal((await send("owner", "HEAD", "own/filled")).status, 404);
  const { status, headers } = await send("owner", "PUT", "own/filled", "body");
  assert.deepEqual([status, headers["location"]], [201, `${node.url}/v1/stream/own/filled`]);
});

test("a fork needs `read` on its source, and `create` and `append` on its name", options, async () => {
  for (const name of ["own/source", "public/source", "other/source"]) await send("admin", "PUT", name, "secret");
  const fork = async (caller: string, source: string) =>
    (await send(caller, "PUT", "own/fork", undefined, { "stream-forked-from": `/v1/stream/${source}` })).status;
  for (const source of ["other/source", "other/missing", "public/source"])
    assert.equal(await fork("owner", source), 403);
  for (const caller of operations) assert.equal(await fork(caller, "own/source"), 403);
  assert.equal(await fork("owner", "own/source"), 201);
});

test("a caller who may not view a stream learns neither its end nor its settings", options, async () => {
  await send("owner", "PUT", "own/hidden", "body", { "stream-ttl": "4321" });
  const same = await send("create", "PUT", "own/hidden", undefined, { "stream-ttl": "4321" });
  assert.deepEqual([same.status, same.headers["stream-next-offset"]], [200, undefined]);
  const other = await send("create", "PUT", "own/hidden");
  assert.deepEqual([other.status, other.body.includes("4321")], [409, false]);
});

test("changes and denials are audited", options, async () => {
  await send("owner", "PUT", "own/audited", "a");
  await send("owner", "POST", "own/audited", "b");
  await send("view", "POST", "own/audited", "c");
  await send("owner", "DELETE", "own/audited");
  const entries = () => node.logged().filter(({ stream }) => stream === "own/audited");
  await until(() => entries().length >= 3);
  assert.deepEqual(
    entries().map(({ subject, method, outcome }) => [subject, method, outcome]),
    [
      ["cert:owner", "durable_streams/create", "ok"],
      ["cert:view", "durable_streams/append", "denied"],
      ["cert:owner", "durable_streams/delete", "ok"],
    ],
  );
});

test("caches may store only public streams", options, async () => {
  for (const name of ["own/cached", "public/cached"]) await send("admin", "PUT", name, "a");
  const cacheControl = async (name: string) => {
    const poll = `${name}?offset=0_0&live=long-poll`;
    const cursor = (await send("admin", "GET", poll)).headers["stream-cursor"];
    return (await send("admin", "GET", `${poll}&cursor=${cursor}`)).headers["cache-control"];
  };
  assert.deepEqual(
    [await cacheControl("own/cached"), await cacheControl("public/cached")],
    ["private, no-store", "public, max-age=60"],
  );
});

test("a fork reserves only the names that its creator may create", options, async () => {
  const fork = async (caller: string, source: string, name: string) => {
    const { status } = await send(caller, "PUT", name, undefined, { "stream-forked-from": `/v1/stream/${source}` });
    assert.equal(status, 201);
  };
  const reuse = async (name: string) => {
    await send("admin", "DELETE", name);
    return [(await send("admin", "GET", name)).status, (await send("admin", "PUT", name)).status];
  };
  await send("admin", "PUT", "shared/first", "a");
  await fork("admin", "shared/first", "shared/second");
  await fork("owner", "shared/second", "own/third");
  await fork("admin", "own/third", "shared/fourth");
  assert.deepEqual(await reuse("shared/second"), [404, 201]);
  assert.deepEqual(await reuse("shared/first"), [404, 201]);
  await send("owner", "PUT", "own/kept", "a");
  await fork("owner", "own/kept", "own/keeper");
  assert.deepEqual(await reuse("own/kept"), [410, 409]);
});
