/** The audit records of callers, operations and streams, in the node's log and in the stream `_audit`. */

import assert from "node:assert/strict";
import { X509Certificate } from "node:crypto";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import { fromJson, type JsonObject } from "@bufbuild/protobuf";
import type { Rule } from "../../../src/access/rule.ts";
import { serialNumberOf } from "../../../src/access/serial-number.ts";
import { routes } from "../../../src/server/front/rest/routes.ts";
import { intervalMs } from "../../../src/server/service/audit/audit-log.ts";
import { clientOperations } from "../../../src/server/service/operations/all.ts";
import { auditRetentionAgeS, auditRetentionBytes } from "../../../src/stream/audit-settings.ts";
import { AccessService } from "../../../src/wire/gen/tailrace/v1/access_pb.ts";
import { smallLog, temporaryFolder } from "../../support/data-folder.ts";
import { root } from "../../support/doc-pages.ts";
import { variantsOf } from "../../support/long.ts";
import { ServerProcess, startNode } from "../../support/node-process.ts";
import { compileForNode, hasDeno, removeCompiled, runtimePrograms } from "../../support/runtimes.ts";
import { unless } from "../../support/skip.ts";
import { until } from "../../support/until.ts";
import { allRpcs, requestOn } from "../support/all-rpcs.ts";
import { type AuditedNode, type Entry, startAuditedNode } from "../support/audited-node.ts";
import { Secrets } from "../support/secrets.ts";
import {
  ask,
  askRpc,
  bearer,
  type Credential,
  Credentials,
  issuer,
  RpcCaller,
  rpcProtocols,
  storePolicy,
} from "../support/secured-node.ts";

const policy = {
  blocked: ["cert:blocked"],
  roles: new Map(),
  rules: [
    { subject: "cert:a", allow: ["append", "read", "create"] as const, streams: ["open/*"] },
    { subject: "cert:auditor", allow: ["read"] as const, streams: ["_audit"] },
  ],
};

const folder = temporaryFolder();
let known: Credentials;
let admin: Credential;
let caller: Credential;
let blocked: Credential;
before(async () => {
  known = await Credentials.create(folder);
  admin = await known.certificate("root", { roles: ["admin"] });
  caller = await known.certificate("a", { roles: ["writer"] });
  blocked = await known.certificate("blocked");
});

const startAudited = (name: string, rules: readonly Rule[] = policy.rules) =>
  startAuditedNode(path.join(folder, name), known, { ...policy, rules }, ["open/a", "secret"]);

/** Calls an RPC, such as `LogService/Read`. Returns the code of the error, or `ok`. */
async function call(
  node: Pick<AuditedNode, "url">,
  credential: Credential,
  rpc: string,
  request: JsonObject,
): Promise<string> {
  const method = allRpcs.get(`/tailrace.v1.${rpc}`);
  assert.ok(method, rpc);
  const client = new RpcCaller(node.url, "gRPC", credential);
  const { error } = await client.call(method, request);
  client.close();
  return error?.code ?? "ok";
}

test("every RPC that changes anything other than records is audited, whatever its outcome", () => {
  const ofRest = Object.values(routes).flatMap((byMethod) => Object.values(byMethod).map(({ endpoint }) => endpoint));
  const changes = new Set([...clientOperations, ...ofRest].filter(({ isChange }) => isChange).map(({ name }) => name));
  const recorded = [
    "AccessService/CreateToken",
    "AccessService/RevokeToken",
    "AccessService/SetPolicy",
    "ClusterService/AddVoter",
    "ClusterService/FinalizeUpgrade",
    "ClusterService/RecoverStreams",
    "ClusterService/RemoveVoter",
    "ClusterService/TransferLeadership",
    "StreamService/CreateStream",
    "StreamService/DeleteStream",
    "StreamService/SetSnapshot",
    "StreamService/TrimStream",
    "StreamService/UpdateStream",
    "rest/set_snapshot",
    "rest/update_stream",
  ];
  assert.deepEqual(
    recorded.filter((name) => !changes.has(name)),
    [],
  );
  const others = ["LogService/", "AccessService/Get", "AccessService/Check", "ClusterService/Get", "rest/append"];
  assert.deepEqual(
    [...changes].filter((name) => others.some((beginning) => name.startsWith(beginning))),
    [],
  );
});

describe("an entry", () => {
  let node: AuditedNode;
  before(async () => {
    node = await startAudited("entries");
  });
  after(() => node.close());

  /** The audit entries that `work` produces, once they are stored. */
  async function entriesOf(work: () => Promise<unknown>): Promise<Entry[]> {
    const from = node.logged().length;
    await work();
    await until(() => node.logged().length > from);
    const logged = node.logged();
    await until(async () => (await node.stored(admin)).length === logged.length);
    assert.deepEqual(await node.stored(admin), logged, "the log and the stream have the same entries");
    return logged.slice(from);
  }

  const root = { subject: "cert:root", roles: ["admin"], outcome: "ok" };
  const writer = { subject: "cert:a", roles: ["writer"], outcome: "denied" };
  const stranger = { subject: "", roles: [], stream: "", outcome: "unauthenticated" };
  const rpc = (by: () => Credential, name: string, request: JsonObject) => () => call(node, by(), name, request);
  const rest =
    (by: () => Credential, method: string, target: string, body = "{}") =>
    () =>
      ask(node.url, { method, path: target, ...(method === "GET" ? {} : { body }) }, by());
  const byAdmin = () => admin;
  const byCaller = () => caller;
  const byNobody = () => known.none;
  const settings = { retentionAgeS: "60" };
  const cases: readonly { name: string; work: () => Promise<unknown>; leaves: Partial<Entry> }[] = [
    {
      name: "of a creation",
      work: rpc(byAdmin, "StreamService/CreateStream", { name: "new" }),
      leaves: { ...root, method: "StreamService/CreateStream", operation: "create", stream: "new" },
    },
    {
      name: "of new settings",
      work: rpc(byAdmin, "StreamService/UpdateStream", { name: "new", settings }),
      leaves: { ...root, method: "StreamService/UpdateStream", operation: "configure", stream: "new" },
    },
    {
      name: "of new settings by REST",
      work: rest(byAdmin, "PATCH", "/v1/streams/new/settings", '{"retentionAgeS":"70"}'),
      leaves: { ...root, method: "rest/update_stream", operation: "configure", stream: "new" },
    },
    {
      name: "of a trim",
      work: rpc(byAdmin, "StreamService/TrimStream", { name: "new", logStart: "0" }),
      leaves: { ...root, method: "StreamService/TrimStream", operation: "delete", stream: "new" },
    },
    {
      name: "of a deletion",
      work: rpc(byAdmin, "StreamService/DeleteStream", { name: "new" }),
      leaves: { ...root, method: "StreamService/DeleteStream", operation: "delete", stream: "new" },
    },
    {
      name: "of a deletion that fails",
      work: rpc(byAdmin, "StreamService/DeleteStream", { name: "new" }),
      leaves: { ...root, method: "StreamService/DeleteStream", stream: "new", outcome: "stream_not_found" },
    },
    {
      name: "of a rejected voter",
      work: rpc(byAdmin, "ClusterService/AddVoter", { nodeId: "n2" }),
      leaves: { ...root, method: "ClusterService/AddVoter", operation: "administer", outcome: "cluster_refused" },
    },
    {
      name: "of a policy change with a stale version",
      work: rpc(byAdmin, "AccessService/SetPolicy", { policy: '{"rules":[]}', expectedVersion: "7" }),
      leaves: { ...root, method: "AccessService/SetPolicy", target: "policy:8", outcome: "policy_changed" },
    },
    {
      name: "of a denied read",
      work: rpc(byCaller, "LogService/Read", { stream: "secret" }),
      leaves: { ...writer, method: "LogService/Read", operation: "read", stream: "secret" },
    },
    {
      name: "of a denied tail",
      work: rpc(byCaller, "LogService/Tail", { streams: [{ stream: "open/a" }, { stream: "secret" }] }),
      leaves: { ...writer, method: "LogService/Tail", operation: "read", stream: "secret" },
    },
    {
      name: "of a denied append by REST",
      work: rest(byCaller, "POST", "/v1/streams/secret/records", "a"),
      leaves: { ...writer, method: "rest/append", operation: "append", stream: "secret" },
    },
    {
      name: "of a denied page",
      work: rest(byCaller, "GET", "/metrics"),
      leaves: { ...writer, method: "/metrics", operation: "observe", stream: "" },
    },
    {
      name: "of a call by a blocked caller",
      work: rpc(() => blocked, "LogService/Read", { stream: "open/a" }),
      leaves: { subject: "cert:blocked", method: "LogService/Read", operation: "read", stream: "", outcome: "denied" },
    },
    {
      name: "of a call by a page of another origin",
      work: rest(() => ({ ...admin, headers: { origin: "https://other.example" } }), "GET", "/v1/streams"),
      leaves: { ...stranger, method: "page of another origin", outcome: "permission_denied" },
    },
    {
      name: "of a call by an anonymous caller",
      work: rpc(byNobody, "LogService/Append", { stream: "open/a" }),
      leaves: { ...stranger, method: "LogService/Append", operation: "append" },
    },
    {
      name: "of an expired token",
      work: async () => call(node, await known.token("eve", { exp: 1 }), "LogService/Read", { stream: "open/a" }),
      leaves: { ...stranger, method: "LogService/Read", operation: "read", why: "the token has expired" },
    },
    {
      name: "of a token for another audience, separately",
      work: async () => call(node, await known.token("eve", { aud: "other" }), "LogService/Read", { stream: "open/a" }),
      leaves: {
        ...{ ...stranger, method: "LogService/Read", operation: "read" },
        why: 'the token is for another audience (claim "aud")',
      },
    },
    {
      name: "of an anonymous request by REST, without the path that it names",
      work: rest(byNobody, "GET", "/v1/streams/open/a/records"),
      leaves: { ...stranger, method: "/v1/streams/*", operation: "" },
    },
    {
      name: "of a name that no stream can have",
      work: rpc(byCaller, "StreamService/CreateStream", { name: 'a\n{"outcome":"ok"}' }),
      leaves: { ...writer, method: "StreamService/CreateStream", stream: "", outcome: "invalid_field" },
    },
  ];
  for (const { name, work, leaves } of cases) {
    test(name, { timeout: 30_000 }, async () => {
      const [entry, ...others] = await entriesOf(work);
      assert.deepEqual(others, []);
      assert.deepEqual({ ...entry, ...leaves, address: "127.0.0.1", count: 1 }, entry);
      const hasCertificate = entry?.subject.startsWith("cert:") === true;
      assert.match(entry?.serial ?? "", hasCertificate ? /^[0-9a-f]+$/ : /^$/);
      assert.equal(entry?.since, entry?.time);
      assert.ok(Math.abs(Date.parse(entry?.time ?? "") - Date.now()) < 60_000);
    });
  }

  test("names the credentials of an unknown caller, and has the request id that the client got", {
    timeout: 30_000,
  }, async () => {
    const expired = await known.certificate("late", { state: "expired" });
    const { cert } = expired.tls;
    const serial = `serial:${serialNumberOf(new X509Certificate(String(cert)).serialNumber)}`;
    const id = "0123456789abcdef";
    const credentials: readonly [Credential, string][] = [
      [expired, `${serial} cert:late`],
      [bearer(known.none, `tailrace_${id}_${"5".repeat(48)}`), `token:${id}`],
      [bearer(expired, "tailrace_5555555555555555555555555555"), `${serial} cert:late`],
      [await known.token("eve", { exp: 1 }), ""],
    ];
    for (const [credential, unverified] of credentials) {
      let answer = "";
      const [entry] = await entriesOf(async () => {
        answer = (await ask(node.url, { method: "GET", path: "/v1/cluster" }, credential)).body;
      });
      assert.deepEqual([entry?.subject, entry?.serial, entry?.unverified], ["", "", unverified]);
      assert.match(entry?.requestId ?? "", /./);
      assert.ok(answer.includes(`"requestId":"${entry?.requestId}"`), answer);
    }
  });

  test("names the access token or the policy that was changed, without a secret", { timeout: 30_000 }, async () => {
    const client = new RpcCaller(node.url, "gRPC", admin);
    const { createToken, revokeToken, getPolicy, setPolicy } = AccessService.method;
    let text = "";
    const entries = await entriesOf(async () => {
      const rights = { allow: ["read", "append"], streams: ["open/*", "secret"] };
      const { answers } = await client.call(createToken, rights);
      text = String(answers[0]?.["token"]);
      // The rejected input may be a secret.
      const { error } = await client.call(revokeToken, { id: "a password" });
      assert.equal(error?.code, "invalid_argument");
      assert.equal((await client.call(revokeToken, { id: text })).error, undefined);
      const { policy } = fromJson(getPolicy.output, (await client.call(getPolicy, {})).answers[0] ?? {});
      const change = { policy: policy?.json ?? "", expectedVersion: String(policy?.version) };
      assert.equal((await client.call(setPolicy, change)).error, undefined);
      await until(() => node.logged().at(-1)?.method === "AccessService/SetPolicy");
    });
    client.close();
    const id = text.split("_")[1];
    assert.deepEqual(
      entries.map(({ method, target, outcome }) => [method, target, outcome]),
      [
        ["AccessService/CreateToken", `token:${id} for read, append on open/*, secret`, "ok"],
        ["AccessService/RevokeToken", "", "invalid_field"],
        ["AccessService/RevokeToken", `token:${id}`, "ok"],
        ["AccessService/SetPolicy", "policy:2", "ok"],
      ],
    );
    assert.doesNotMatch(node.lines.join("\n"), new RegExp(text.slice(-20)));
  });

  test("is not written for allowed calls that change only records", { timeout: 30_000 }, async () => {
    const before = node.logged().length;
    assert.equal(
      await call(node, caller, "LogService/Append", { stream: "open/new", records: [{ value: "AA==" }] }),
      "ok",
    );
    assert.equal(await call(node, caller, "LogService/Read", { stream: "open/new" }), "ok");
    assert.equal(await call(node, admin, "AccessService/GetPolicy", {}), "ok");
    assert.equal(await call(node, admin, "ClusterService/GetServers", {}), "ok");
    assert.equal((await ask(node.url, { method: "GET", path: "/healthz" }, known.none)).status, 200);
    assert.equal(node.logged().length, before);
  });
});

test("a client's attempt to find the nodes is recorded only if the caller is not admitted", {
  timeout: 30_000,
}, async () => {
  const node = await startAudited("discovery");
  const method = "ClusterService/GetServers";
  const outcomes = () =>
    node
      .logged()
      .filter((entry) => entry.method === method)
      .map(({ outcome }) => outcome);
  assert.equal(await call(node, caller, method, {}), "permission_denied");
  await call(node, known.none, method, {});
  await call(node, blocked, method, {});
  await until(() => outcomes().length >= 2);
  assert.deepEqual(outcomes(), ["unauthenticated", "denied"]);
});

test("callers without a credential are recorded with the stream, if the policy grants them any permission", {
  timeout: 30_000,
}, async () => {
  const node = await startAudited("anonymous", [{ subject: "anonymous", allow: ["read"], streams: ["open/a"] }]);
  assert.equal(await call(node, known.none, "LogService/Read", { stream: "open/a" }), "ok");
  assert.equal(await call(node, known.none, "LogService/Read", { stream: "secret" }), "unauthenticated");
  await until(() => node.logged().length > 0);
  assert.deepEqual(
    node.logged().map(({ subject, stream, outcome }) => [subject, stream, outcome]),
    [["anonymous", "secret", "unauthenticated"]],
  );
  await node.close();
});

describe("the stream", () => {
  let node: AuditedNode;
  before(async () => {
    node = await startAudited("stream");
    assert.deepEqual(await node.stored(admin), [], "it doesn't exist before it is needed");
    await call(node, caller, "LogService/Read", { stream: "secret" });
    await until(async () => (await node.stored(admin)).length === 1);
  });
  after(() => node.close());

  test("has a retention that operators can change", { timeout: 30_000 }, async () => {
    const settings = async () => {
      const { body } = await ask(node.url, { method: "GET", path: "/v1/streams/_audit/settings" }, admin);
      return JSON.parse(body).settings;
    };
    const change = (retentionAgeS: string) => ({ name: "_audit", settings: { retentionAgeS } });
    const { retentionAgeS, retentionBytes } = await settings();
    assert.deepEqual([retentionAgeS, retentionBytes], [auditRetentionAgeS, auditRetentionBytes].map(String));
    assert.equal(await call(node, caller, "StreamService/UpdateStream", change("1")), "permission_denied");
    assert.equal(await call(node, admin, "StreamService/UpdateStream", change("1")), "ok");
    await until(async () => (await node.stored(admin)).length === 0);
    assert.equal(await call(node, admin, "StreamService/UpdateStream", change("3600")), "ok");
    assert.equal((await settings()).retentionAgeS, "3600");
    await until(async () => (await node.stored(admin)).length > 0);
  });

  test("accepts no other changes, not even from administrators", { timeout: 30_000 }, async () => {
    const requests: readonly [string, JsonObject][] = [
      ["LogService/Append", { stream: "_audit", records: [{ value: "AA==" }] }],
      ["LogService/AppendStream", { stream: "_audit", records: [{ value: "AA==" }] }],
      ["LogService/Fence", { stream: "_audit", token: "AA==" }],
      ["StreamService/TrimStream", { name: "_audit", logStart: "1" }],
      ["StreamService/SetSnapshot", { name: "_audit", offset: "1" }],
      ["StreamService/DeleteStream", { name: "_audit" }],
      ["StreamService/CreateStream", { name: "_audit" }],
    ];
    for (const [rpc, request] of requests) assert.equal(await call(node, admin, rpc, request), "invalid_argument", rpc);
  });

  test("is readable only with a rule for it, and is not listed among user streams", { timeout: 30_000 }, async () => {
    const auditor = await known.certificate("auditor");
    assert.ok((await node.stored(auditor)).length > 0);
    await assert.rejects(node.stored(caller), /^Error: 403/);
    const list = await ask(node.url, { method: "GET", path: "/v1/streams" }, admin);
    assert.doesNotMatch(list.body, /_audit/);
  });
});

describe("an entry names the client's address", () => {
  before(() => compileForNode());
  after(removeCompiled);
  for (const { runtime, program } of variantsOf(runtimePrograms)) {
    const options = { ...unless(runtime !== "deno" || hasDeno, "npm did not install Deno"), timeout: 90_000 };
    test(`on ${runtime}`, options, async () => {
      const { server, authority } = known;
      const args = ["--tls-cert", server.cert, "--tls-key", server.key, "--client-ca", authority.ca];
      const node = await startNode({ data: path.join(folder, runtime), program, args, ca: authority.pem });
      // Both clients disconnect at once.
      assert.equal((await ask(node.url, { method: "GET", path: "/v1/streams" }, known.none)).status, 401);
      assert.equal(await call(node, caller, "LogService/Read", { stream: "a" }), "permission_denied");
      const entries = () =>
        node
          .output()
          .split("\n")
          .flatMap((line): Entry[] => (line.includes('"audit":') ? [JSON.parse(line).audit] : []));
      await until(() => entries().length === 2, node.output.bind(node));
      assert.deepEqual(
        entries().map(({ address, outcome }) => [address, outcome]),
        [
          ["127.0.0.1", "unauthenticated"],
          ["127.0.0.1", "denied"],
        ],
      );
      assert.equal(await node.end("SIGTERM"), 0);
    });
  }
});

describe("a node that dies before it logs a change has not acknowledged it", () => {
  const changes: Record<string, (url: string) => Promise<unknown>> = {
    "a deletion by REST": (url) => ask(url, { method: "DELETE", path: "/v1/streams/a" }, admin),
    "a deletion by RPC": (url) => askRpc(url, "StreamService/DeleteStream", { name: "a" }, admin),
    "a close": (url) => askRpc(url, "StreamService/CloseStream", { name: "a" }, admin),
  };
  for (const [name, change] of Object.entries(changes)) {
    test(name, { timeout: 60_000 }, async () => {
      const dataFolder = path.join(folder, name);
      await storePolicy(dataFolder, policy, ["a"]);
      const tls = { ...known.server, ca: known.authority.ca };
      const options = JSON.stringify({ dataFolder, listen: { host: "127.0.0.1", port: 0 }, log: smallLog, tls });
      const node = new ServerProcess([process.execPath, `${root}/test/protocols/support/dying-node.ts`, options]);
      const url = await node.until("it listened", () => /Listening at (\S+)\n/.exec(node.output())?.[1]);
      await assert.rejects(change(url));
      assert.equal(await node.ended, "SIGKILL");
    });
  }
});

test("a flood of denials gives few entries, which count all of them", { timeout: 60_000 }, async () => {
  const node = await startAudited("flood");
  const startedMs = performance.now();
  const client = new RpcCaller(node.url, "gRPC", caller);
  const read = allRpcs.get("/tailrace.v1.LogService/Read");
  assert.ok(read);
  let denied = 0;
  for (let round = 0; round < 5; round++) {
    const calls = Array.from({ length: 100 }, (_, at) => client.call(read, { stream: `flood/${at % 10}` }));
    for (const { error } of await Promise.all(calls)) if (error?.code === "permission_denied") denied++;
  }
  client.close();
  const strangers = Array.from({ length: 50 }, () => call(node, known.none, "LogService/Read", { stream: "a" }));
  for (const code of await Promise.all(strangers)) if (code === "unauthenticated") denied++;
  assert.equal(denied, 550);
  await node.close();
  const entries = node.logged();
  assert.equal(
    entries.reduce((sum, { count }) => sum + count, 0),
    denied,
  );
  // Each kind of denial gets one entry at once, then one per interval.
  const intervals = Math.ceil((performance.now() - startedMs) / intervalMs);
  assert.ok(entries.length <= 11 * (1 + intervals), `${entries.length} entries`);
});

test("secrets in credentials, headers, payloads and URLs are shown nowhere", { timeout: 240_000 }, async () => {
  const node = await startAudited("secrets");
  const secrets = new Secrets();
  const secret = () => secrets.next();
  const accessToken = async () => {
    const client = new RpcCaller(node.url, "gRPC", admin);
    const request = { allow: ["read"], streams: ["open/*"] };
    const { answers } = await client.call(AccessService.method.createToken, request);
    client.close();
    const text = String(answers[0]?.["token"]);
    assert.match(text, /^tailrace_/);
    // The token's id is not a secret.
    secrets.add(text, text.slice(-20));
    return bearer(known.none, text);
  };
  const otherHeaders = () => ({ ...secrets.nextHeaders(), "tailrace-forwarded-caller": secret() });
  const credentials: Readonly<Record<string, Credential>> = {
    // This comes first: after 200 kinds of denials, the audit log counts further ones without their subjects.
    "a token without rights": secrets.addToken(await known.token("nobody", { jti: secret() })),
    "no credential": known.none,
    "a token that isn't one": bearer(known.none, secret()),
    "a token with a bad signature": bearer(known.none, `${secret()}.${secret()}.${secret()}`),
    "a password": { ...known.none, headers: { authorization: `Basic ${secret()}` } },
    "an access token of the cluster": await accessToken(),
    "a certificate": caller,
    "an administrator": admin,
  };
  const answers: string[] = [];
  const keep = (answer: unknown) => {
    answers.push(JSON.stringify(answer, (_, value) => (typeof value === "bigint" ? String(value) : value)));
  };

  for (const credential of Object.values(credentials)) {
    for (const protocol of credential === admin ? rpcProtocols : variantsOf(rpcProtocols)) {
      const headers = { ...otherHeaders(), ...credential.headers };
      const client = new RpcCaller(node.url, protocol, { ...credential, headers });
      for (const [rpc, method] of allRpcs) {
        const isAppend = method.input.fields.some(({ name }) => name === "records");
        // Append to a separate stream, or reads would return the secret records.
        const stream = isAppend ? "open/written" : "open/a";
        const { error } = await client.call(method, {
          ...requestOn(rpc, stream),
          ...(isAppend ? { records: [secrets.nextRecord(), secrets.nextRecord()] } : {}),
        });
        keep(error ?? {});
      }
      client.close();
    }
    const rest: readonly [string, string, string?][] = [
      ["POST", "/v1/streams/open/written/records", secret()],
      ["PATCH", "/v1/streams/open/a/settings", "{}"],
      ["POST", "/v1/session", secret()],
      ...[
        "/v1/streams/open/a/records",
        "/v1/streams/secret/records",
        "/v1/streams",
        "/v1/cluster",
        "/metrics",
        "/",
      ].map((target) => ["GET", target] as [string, string]),
      ["GET", "/tailrace.v1.LogService/Read"],
      ["GET", "/nowhere"],
    ];
    for (const [method, target, body] of rest) {
      const query = `access_token=${secret()}`;
      const headers = { ...otherHeaders(), ...credential.headers };
      const request = { method, path: `${target}?${query}`, ...(body === undefined ? {} : { body }) };
      // Headers are not checked, because the cookie of a new session must contain the token.
      const { status, body: answer } = await ask(node.url, request, { ...credential, headers });
      keep({ status, answer });
    }
  }
  const metrics = await ask(node.url, { method: "GET", path: "/metrics" }, admin);
  assert.match(metrics.body, /tailrace_calls_total/);
  await until(async () => (await node.stored(admin)).some(({ subject }) => subject === `jwt:${issuer}:nobody`));
  const stored = await node.stored(admin);
  await node.close();
  const outputs = { log: node.lines, stream: stored.map((entry) => JSON.stringify(entry)), metrics: [metrics.body] };
  assert.ok(stored.some(({ subject }) => subject === `jwt:${issuer}:nobody`));
  secrets.assertHiddenIn({ ...outputs, answers });
  const recorded = new Set(node.logged().map(({ method }) => method));
  const missing = [...allRpcs.keys()].filter((rpc) => !recorded.has(rpc.replace("/tailrace.v1.", "")));
  assert.deepEqual(missing, [], "each RPC was denied to somebody");
});
