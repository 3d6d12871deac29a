/** Access tokens through AccessService: permissions to create, list and revoke them, and their expiry. */
import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import type { JsonObject } from "@bufbuild/protobuf";
import { formatPolicy, type Policy } from "../../../src/access/policy.ts";
import { AccessService } from "../../../src/wire/gen/tailrace/v1/access_pb.ts";
import { Reason } from "../../../src/wire/gen/tailrace/v1/error_pb.ts";
import { LogService } from "../../../src/wire/gen/tailrace/v1/log_pb.ts";
import { StreamService } from "../../../src/wire/gen/tailrace/v1/stream_pb.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { until } from "../../support/until.ts";
import {
  ask,
  bearer,
  type Credential,
  Credentials,
  explain,
  issuer,
  RpcCaller,
  type SecuredNode,
  startSecuredNode,
} from "../support/secured-node.ts";
import { startTestNode } from "../support/test-node.ts";

const { method } = AccessService;
const creators = ["cert:a", "cert:b", `jwt:${issuer}:a`];
const policy: Policy = {
  roles: new Map(),
  rules: [
    ...creators.map((subject) => ({ subject, allow: ["read", "append"] as const, streams: ["orders/*", "news"] })),
    { subject: "anonymous", allow: ["read"], streams: ["news"] },
  ],
};

const folder = temporaryFolder();
let known: Credentials;
let node: SecuredNode;
before(async () => {
  known = await Credentials.create(folder);
  node = await startSecuredNode(known, policy);
  for (const name of ["orders/eu", "news"]) await node.streams.getForAppend(name);
});
after(() => node.close());

async function call(
  rpc: keyof typeof method,
  request: JsonObject,
  credential: Credential,
  { url } = node,
): Promise<JsonObject> {
  const caller = new RpcCaller(url, "gRPC", credential);
  const { answers, error } = await caller.call(method[rpc], request);
  caller.close();
  return answers[0] ?? { code: error?.code ?? "", message: error?.message ?? "", field: error?.detail?.field ?? "" };
}

interface Created {
  readonly id: string;
  readonly credential: Credential;
  readonly lifetimeS: number;
}

async function create(credential: Credential, request: JsonObject = {}, at = node): Promise<Created> {
  const answer = await call("createToken", { allow: ["read"], streams: ["orders/*"], ...request }, credential, at);
  const { token, accessToken } = answer as {
    token?: string;
    accessToken?: Record<"id" | "created" | "expires", string>;
  };
  assert.ok(token && accessToken, JSON.stringify(answer));
  const lifetimeS = (Date.parse(accessToken.expires) - Date.parse(accessToken.created)) / 1000;
  return { id: accessToken.id, credential: bearer(known.none, token), lifetimeS };
}

async function read(stream: string, credential: Credential): Promise<number> {
  return (await ask(node.url, { method: "GET", path: `/v1/streams/${stream}/records` }, credential)).status;
}

describe("CreateToken", () => {
  test("grants a subset of the caller's permissions, without a rule for the token", async () => {
    for (const creator of [await known.certificate("a"), await known.token("a")]) {
      const { credential, lifetimeS } = await create(creator, { expiresInS: 60 });
      assert.equal(lifetimeS, 60);
      assert.deepEqual([await read("orders/eu", credential), await read("news", credential)], [200, 403]);
      const append = { method: "POST", path: "/v1/streams/orders/eu/records", body: "a" };
      assert.equal((await ask(node.url, append, credential)).status, 403);
    }
  });

  test("creates no token that outlives the credential of its creator", async () => {
    const exp = Math.floor(Date.now() / 1000) + 300;
    const { lifetimeS } = await create(await known.token("a", { exp }), { expiresInS: 86_400 });
    assert.ok(lifetimeS > 200 && lifetimeS <= 301, `${lifetimeS} s`);
  });

  const rejected: { name: string; request: JsonObject; code: string; message: RegExp }[] = [
    {
      name: "rights that the caller lacks, and names them",
      request: { allow: ["read", "delete", "observe"], streams: ["orders/eu/*", "*"] },
      code: "permission_denied",
      message: /lacks these permissions: read "\*", delete "orders\/eu\/\*", delete "\*", observe the cluster$/,
    },
    { name: "no operation", request: { allow: [] }, code: "invalid_argument", message: /Invalid allow/ },
    {
      name: "an unknown operation",
      request: { allow: ["fly"] },
      code: "invalid_argument",
      message: /Invalid allow\[0\]/,
    },
    { name: "no stream", request: { streams: [] }, code: "invalid_argument", message: /Invalid streams/ },
    { name: "a wrong pattern", request: { streams: ["a*b"] }, code: "invalid_argument", message: /streams\[0\]/ },
    {
      name: "a cluster operation that is limited to streams",
      request: { allow: ["observe"] },
      code: "invalid_argument",
      message: /observe can't be limited/,
    },
    {
      name: "too many streams",
      request: { streams: Array.from({ length: 101 }, (_, at) => `orders/${at}`) },
      code: "resource_exhausted",
      message: /token_streams_max/,
    },
  ];
  for (const { name, request, code, message } of rejected) {
    test(`rejects ${name}`, async () => {
      const given = { allow: ["read"], streams: ["orders/*"], ...request };
      const answer = await call("createToken", given, await known.certificate("a"));
      assert.equal(answer["code"], code, JSON.stringify(answer));
      assert.match(String(answer["message"]), message);
    });
  }

  test("rejects access tokens and anonymous callers", async () => {
    const { credential } = await create(await known.certificate("a"));
    const request = { allow: ["read"], streams: ["orders/*"] };
    assert.equal((await call("createToken", request, credential))["code"], "permission_denied");
    for (const rpc of ["createToken", "listTokens", "revokeToken"] as const) {
      assert.equal((await call(rpc, {}, known.none))["code"], "unauthenticated");
    }
  });
});

test("a node that doesn't authenticate callers creates no tokens", async () => {
  const open = await startTestNode();
  const caller = new RpcCaller(open.url, "gRPC", { tls: {}, headers: {} });
  const { error } = await caller.call(method.createToken, { allow: ["observe"] });
  assert.equal(error?.detail?.reason, Reason.CLUSTER_REFUSED);
  assert.match(error.message, /this node doesn't authenticate callers/);
  assert.deepEqual(await caller.call(method.listTokens, {}), { answers: [{}] });
  caller.close();
  await open.close();
});

test("a node without key sets rejects other bearer tokens, even with a certificate", async () => {
  const { server, authority, none } = known;
  const gateway = await known.certificate("gateway");
  const node = await startTestNode({ tls: { ...server, ca: authority.ca } });
  const get = (authorization: string, { tls } = none) =>
    ask(node.url, { method: "GET", path: "/v1/streams" }, { tls, headers: { authorization } });
  for (const authorization of ["Bearer TAILRACE_x", "bearer Tailrace_x", "Bearer x", "Basic eDp5"]) {
    for (const credential of [none, gateway]) {
      const { status, body } = await get(authorization, credential);
      assert.equal(status, 401, body);
      assert.match(body, /accepts are the cluster's access tokens/);
    }
  }
  assert.match((await get("bEARER tailrace_x")).body, /the access token is incomplete or mistyped/);
  await node.close();
});

test("creators see and revoke their own tokens, and administrators any token", async () => {
  const [a, b] = [await known.certificate("a"), await known.certificate("b")];
  const admin = await known.certificate("admin", { roles: ["admin"] });
  const { id, credential } = await create(b);
  const listed = async (by: Credential) => {
    const { tokens = [] } = (await call("listTokens", {}, by)) as { tokens?: { id: string }[] };
    return tokens.some((token) => token.id === id);
  };
  assert.deepEqual([await listed(a), await listed(b), await listed(admin)], [false, true, true]);
  assert.equal((await call("revokeToken", { id }, a))["field"], "id");
  assert.equal(await read("orders/eu", credential), 200);
  // People paste the whole token where its id or a name belongs.
  const token = credential.headers?.["authorization"]?.replace("Bearer ", "") ?? "";
  assert.match(token, /^tailrace_/);
  const targets = [
    `/v1/streams?${token}=1`,
    `/v1/streams/${token}/records`,
    `/${token}`,
    `/tailrace.v1.LogService/${token}`,
  ];
  for (const target of targets) {
    const { body } = await ask(node.url, { method: "GET", path: target }, a);
    assert.match(body, new RegExp(`tailrace_${id}_…`));
    assert.doesNotMatch(body, new RegExp(token.slice(27, 35)));
  }
  assert.deepEqual(await call("revokeToken", { id: token }, admin), {});
  assert.equal(await read("orders/eu", credential), 401);
  assert.equal(await listed(b), false);
  assert.equal((await call("revokeToken", { id }, b))["field"], "id");
});

test("CheckAccess reports that a token was revoked or has expired", async () => {
  const [a, admin] = [await known.certificate("a"), await known.certificate("admin", { roles: ["admin"] })];
  await call("setPolicy", { policy: formatPolicy(policy) }, admin);
  const check = async ({ id }: Created) =>
    await call("checkAccess", { subject: `token:${id}`, operation: "read", stream: "orders/eu" }, admin);
  const [lasting, short] = [await create(a), await create(a, { expiresInS: 1 })];
  assert.equal((await check(lasting))["allowed"], true);
  await call("revokeToken", { id: lasting.id }, a);
  await until(async () => (await check(short))["allowed"] !== true);
  for (const token of [lasting, short]) {
    const why = `There is no valid access token "token:${token.id}": it was revoked or has expired`;
    assert.deepEqual(await check(token), { why, policyVersion: "1" });
  }
});

describe("an open tail ends", () => {
  const endings: { name: string; reason: Reason; end: (id: string) => Promise<void> }[] = [
    {
      name: "when its token is revoked",
      reason: Reason.UNAUTHENTICATED,
      end: async (id) => void (await call("revokeToken", { id }, await known.certificate("a"))),
    },
    {
      name: "when the creator of its token loses the right",
      reason: Reason.DENIED,
      end: async () => node.permissions.use({ roles: new Map(), rules: policy.rules.slice(1) }),
    },
    {
      name: "when the certificate of the token's creator is blocked",
      reason: Reason.DENIED,
      end: async (id) => {
        assert.ok(node.state.kind === "serving");
        const serial = node.state.cluster.tokens.all?.get(id)?.creator.serialNumber;
        assert.ok(serial);
        node.permissions.use({ ...policy, blocked: [`serial:${serial}`] });
      },
    },
  ];
  for (const { name, reason, end } of endings) {
    test(name, async () => {
      const { id, credential } = await create(await known.certificate("a"));
      const caller = new RpcCaller(node.url, "gRPC", credential);
      const frames = caller.answers(LogService.method.tail, [{ streams: [{ stream: "orders/eu" }], heartbeatMs: 500 }]);
      await frames.next();
      let heartbeats = 0;
      const rejected = assert.rejects(
        async () => {
          for await (const _ of frames) heartbeats++;
        },
        (error) => explain(error).detail?.reason === reason,
      );
      await end(id);
      // Heartbeats measure how long the node kept serving the tail. Unlike time, they don't add up during a stall.
      heartbeats = 0;
      await rejected;
      assert.ok(heartbeats <= 2, `${heartbeats} heartbeats`);
      caller.close();
      node.permissions.use(policy);
    });
  }
});

test("a creator and its tokens share the limits for each client", async () => {
  const rules = [{ subject: "cert:a", allow: ["read", "create"] as const, streams: ["orders/*"] }];
  const limits = { clientTailsMax: 1, streamCreationsMaxPerS: 1 };
  const limited = await startSecuredNode(known, { roles: new Map(), rules }, { limits });
  const creator = await known.certificate("a");
  const request = { allow: ["read", "create"] };
  const tokens = await Promise.all(Array.from({ length: 10 }, () => create(creator, request, limited)));
  const created = await Promise.all(
    tokens.map(async ({ credential }, at) => {
      const caller = new RpcCaller(limited.url, "gRPC", credential);
      const { error } = await caller.call(StreamService.method.createStream, { name: `orders/${at}` });
      caller.close();
      return error?.detail?.limit?.name;
    }),
  );
  assert.deepEqual(new Set(created), new Set([undefined, "stream_creations_max_per_s"]));

  const stream = `orders/${created.indexOf(undefined)}`;
  const credentials = [creator, ...tokens.slice(0, 2).map(({ credential }) => credential)];
  const callers = credentials.map((credential) => new RpcCaller(limited.url, "gRPC", credential));
  const [first, ...others] = callers.map((caller) =>
    caller.answers(LogService.method.tail, [{ streams: [{ stream }], heartbeatMs: 500 }]),
  );
  await first?.next();
  for (const tail of others) {
    await assert.rejects(tail.next(), (error) => explain(error).detail?.limit?.name === "client_tails_max");
  }
  for (const caller of callers) caller.close();
  await limited.close();
});

test("a web page can begin a session with an access token", async () => {
  const { id, credential } = await create(await known.certificate("a"));
  const begun = await ask(node.url, { method: "POST", path: "/v1/session" }, credential);
  assert.equal(begun.status, 204);
  const [cookie = ""] = String(begun.headers["set-cookie"]).split(";");
  const page = { ...known.none, headers: { cookie, "sec-fetch-site": "same-origin" } };
  assert.equal(await read("orders/eu", page), 200);
  await call("revokeToken", { id }, await known.certificate("a"));
  assert.equal(await read("orders/eu", page), 401);
});
