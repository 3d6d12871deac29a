/**
 * Authorization of every RPC, REST route and page, with each kind of credential and in each protocol. RPCs are found by
 * their descriptors, so new ones are covered too.
 */

import assert from "node:assert/strict";
import { createHmac, createPublicKey } from "node:crypto";
import * as http2 from "node:http2";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import { type DescMethod, fromJson, type JsonObject, type JsonValue, toJson } from "@bufbuild/protobuf";
import { createAccessToken, parseAccessToken } from "../../../src/access/access-token.ts";
import { clusterOperations, includedIn, operations, streamOperations } from "../../../src/access/operations.ts";
import { systemRandom } from "../../../src/host/random.ts";
import type { StoredToken } from "../../../src/wire/catalogue.ts";
import { type ErrorDetail, ErrorDetailSchema, Fate, Reason } from "../../../src/wire/gen/tailrace/v1/error_pb.ts";
import { LogService } from "../../../src/wire/gen/tailrace/v1/log_pb.ts";
import { StreamService } from "../../../src/wire/gen/tailrace/v1/stream_pb.ts";
import { TestAuthority } from "../../support/certificates.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { encodePart, signingKey } from "../../support/key-server.ts";
import { isLong } from "../../support/long.ts";
import { allRpcs, pageOperations, requestOn, restRpcs, rpcRequirements } from "../support/all-rpcs.ts";
import type { Outcome } from "../support/callers.ts";
import { detailIn, rawRequest } from "../support/raw-call.ts";
import {
  ask,
  audience,
  bearer,
  type Credential,
  Credentials,
  issuer,
  type RestRequest,
  RpcCaller,
  rpcProtocols,
  type SecuredNode,
  startSecuredNode,
} from "../support/secured-node.ts";

const appends = ["", "Stream", "Many"].map((kind) => `/tailrace.v1.LogService/Append${kind}`);

/** A request to each REST route, by the route's name. */
const restRequests: Readonly<Record<string, (stream: string) => RestRequest>> = {
  "rest/append": (stream) => ({ method: "POST", path: `/v1/streams/${stream}/records`, body: "a" }),
  "rest/read": (stream) => ({ method: "GET", path: `/v1/streams/${stream}/records` }),
  "rest/follow": (stream) => ({ method: "GET", path: `/v1/streams/${stream}/records?follow=true&end=0` }),
  "rest/create_stream": (stream) => ({ method: "PUT", path: `/v1/streams/${stream}` }),
  "rest/fork_stream": (stream) => ({ method: "POST", path: `/v1/forks?name=${stream}&source=${stream}` }),
  "rest/set_snapshot": (stream) => ({ method: "PUT", path: `/v1/snapshots/${stream}?offset=0`, body: "a" }),
  "rest/get_snapshot": (stream) => ({ method: "GET", path: `/v1/snapshots/${stream}` }),
  "rest/keep_alive": (stream) => ({ method: "POST", path: `/v1/keep-alive?stream=${stream}` }),
  "rest/delete_stream": (stream) => ({ method: "DELETE", path: `/v1/streams/${stream}?stream_id=999999` }),
  "rest/trim_stream": (stream) => ({ method: "DELETE", path: `/v1/streams/${stream}/records?before=0` }),
  "rest/list_streams": () => ({ method: "GET", path: "/v1/streams" }),
  "rest/get_stream": (stream) => ({ method: "GET", path: `/v1/streams/${stream}/settings` }),
  "rest/update_stream": (stream) => ({ method: "PATCH", path: `/v1/streams/${stream}/settings`, body: "{}" }),
  "rest/set_defaults": () => ({ method: "DELETE", path: "/v1/defaults?prefix=none/" }),
  "rest/list_defaults": () => ({ method: "GET", path: "/v1/defaults" }),
  "rest/get_servers": () => ({ method: "GET", path: "/v1/cluster" }),
  "rest/set_subscription": () => ({ method: "PUT", path: "/v1/subscriptions/a", body: '{"batch":1001}' }),
  "rest/get_subscription": () => ({ method: "GET", path: "/v1/subscriptions/a" }),
  "rest/list_subscriptions": () => ({ method: "GET", path: "/v1/subscriptions" }),
  "rest/pause_subscription": () => ({ method: "POST", path: "/v1/subscriptions/a/pause" }),
  "rest/resume_subscription": () => ({ method: "POST", path: "/v1/subscriptions/a/resume" }),
  "rest/rotate_secret": () => ({ method: "POST", path: "/v1/subscriptions/a/rotate" }),
  "rest/replay_subscription": () => ({
    method: "POST",
    path: "/v1/subscriptions/a/replay",
    body: '{"deadLetters":true}',
  }),
  "rest/delete_subscription": () => ({ method: "DELETE", path: "/v1/subscriptions/a" }),
};

const everything = [
  { allow: streamOperations, streams: ["*"] },
  { allow: clusterOperations, streams: [] },
];
const policy = {
  roles: new Map(),
  rules: [
    ...["cert:right", `jwt:${issuer}:right`].flatMap((subject) => everything.map((rule) => ({ subject, ...rule }))),
    ...streamOperations.map((operation) => ({
      subject: `cert:${operation}`,
      allow: [operation],
      streams: ["open/*"],
    })),
    ...clusterOperations.map((operation) => ({ subject: `cert:${operation}`, allow: [operation], streams: [] })),
    { subject: "cert:guest", allow: streamOperations, streams: ["open/*"] },
  ],
};

const denied = { code: "permission_denied", reason: Reason.DENIED };
const invalid = { code: "invalid_argument", reason: Reason.INVALID_FIELD };

type Verdict = "unauthenticated" | "permission_denied" | "served";

const folder = temporaryFolder();
let known: Credentials;
let otherAuthority: TestAuthority;
let node: SecuredNode;
before(async () => {
  known = await Credentials.create(folder);
  otherAuthority = await TestAuthority.create(path.join(folder, "stranger"));
  node = await startSecuredNode(known, policy);
});
after(() => node.close());

const past = () => Math.floor(Date.now() / 1000) - 60;

/** Each kind of credential, and what it gets. */
const kinds: readonly { name: string; gets: Verdict; make: () => Credential | Promise<Credential> }[] = [
  { name: "no credential", gets: "unauthenticated", make: () => known.none },
  {
    name: "a certificate of another authority",
    gets: "unauthenticated",
    make: () => known.certificate("right", { by: otherAuthority }),
  },
  {
    name: "an expired certificate",
    gets: "unauthenticated",
    make: () => known.certificate("right", { state: "expired" }),
  },
  {
    name: "the certificate of a node whose name has all rights",
    gets: "unauthenticated",
    make: async () => {
      const { certificate: cert, key } = await known.authority.make({ kind: "peer", nodeId: "right", hosts: [] });
      return { tls: { ...known.none.tls, cert, key }, headers: {} };
    },
  },
  { name: "a certificate without a rule", gets: "permission_denied", make: () => known.certificate("nobody") },
  { name: "a certificate with all rights", gets: "served", make: () => known.certificate("right") },
  {
    name: "a token with a bad signature",
    gets: "unauthenticated",
    make: async () => known.token("right", {}, await signingKey(known.signingKey.id)),
  },
  {
    name: "a token for another audience",
    gets: "unauthenticated",
    make: () => known.token("right", { aud: "others" }),
  },
  { name: "an expired token", gets: "unauthenticated", make: () => known.token("right", { exp: past() }) },
  { name: "a token without a rule", gets: "permission_denied", make: () => known.token("nobody") },
  { name: "a token with all rights", gets: "served", make: () => known.token("right") },
  {
    name: "an access token with a wrong checksum",
    gets: "unauthenticated",
    make: async () =>
      bearer(
        known.none,
        (await issued()).replace(/.$/, (last) => (last === "0" ? "1" : "0")),
      ),
  },
  {
    name: "an access token that the cluster has not issued",
    gets: "unauthenticated",
    make: () => bearer(known.none, createAccessToken(systemRandom).text),
  },
  {
    name: "an access token with the id of another",
    gets: "unauthenticated",
    make: async () => bearer(known.none, await issued({ secretHash: createAccessToken(systemRandom).secretHash })),
  },
  {
    name: "an expired access token",
    gets: "unauthenticated",
    make: async () => bearer(known.none, await issued({ expiresMicros: past() * 1e6 })),
  },
  { name: "a revoked access token", gets: "unauthenticated", make: revoked },
  {
    name: "an access token for other streams",
    gets: "permission_denied",
    make: async () => bearer(known.none, await issued({ operations: streamOperations, streams: ["other"] })),
  },
  {
    name: "an access token whose creator has no rights",
    gets: "permission_denied",
    make: async () => {
      return bearer(known.none, await issued({ creator: { name: "cert:nobody", roles: [], isAdministrator: false } }));
    },
  },
  { name: "an access token with all rights", gets: "served", make: async () => bearer(known.none, await issued()) },
  {
    name: "an expired token beside a certificate with all rights",
    gets: "unauthenticated",
    make: async () => {
      const { headers } = await known.token("right", { exp: past() });
      return { ...(await known.certificate("right")), headers };
    },
  },
  {
    name: "C099: a token that is signed with the text of the public key",
    gets: "unauthenticated",
    make: () => forged("HS256", (text) => createHmac("sha256", publicKeyText()).update(text).digest("base64url")),
  },
  { name: "C099: a token without a signature", gets: "unauthenticated", make: () => forged("none", () => "") },
  {
    name: "C099: a token that names the key of another algorithm",
    gets: "unauthenticated",
    make: () => known.token("right", {}, { ...known.signingKey, id: known.rsaKey.id }),
  },
];

/** Stores an access token with all rights, and returns its text. */
async function issued(given: Partial<StoredToken> = {}): Promise<string> {
  const { id, text, secretHash } = createAccessToken(systemRandom);
  assert.ok(node.state.kind === "serving");
  await node.state.cluster.propose(
    {
      kind: "tokenCreated",
      token: {
        ...{
          id,
          secretHash,
          operations,
          streams: ["*"],
          createdMicros: past() * 1e6,
          expiresMicros: (past() + 3600) * 1e6,
        },
        creator: { name: "cert:right", roles: [], isAdministrator: false },
        ...given,
      },
    },
    { address: "" },
  );
  return text;
}

async function revoked(): Promise<Credential> {
  const credential = bearer(known.none, await issued());
  const { id } = parseAccessToken(credential.headers["authorization"]?.split(" ")[1] ?? "");
  assert.ok(node.state.kind === "serving");
  await node.state.cluster.propose({ kind: "tokenRevoked", id }, { address: "" });
  return credential;
}

/** A token that names the RSA key, and chooses the algorithm itself. */
function forged(alg: string, sign: (text: string) => string): Credential {
  const claims = { iss: issuer, aud: audience, sub: "right", exp: past() + 3600 };
  const text = `${encodePart({ alg, kid: known.rsaKey.id })}.${encodePart(claims)}`;
  return bearer(known.none, `${text}.${sign(text)}`);
}

/** The public key as its owner publishes it. */
function publicKeyText(): string {
  const key = createPublicKey({ key: { ...known.rsaKey.jwk }, format: "jwk" });
  return key.export({ type: "spki", format: "pem" }).toString();
}

describe("every RPC has a requirement", () => {
  test("in src/access/operations.ts", () => {
    assert.deepEqual([...allRpcs.keys()].sort(), [...rpcRequirements.keys()].sort());
  });
});

for (const [at, { name, gets, make }] of kinds.entries()) {
  // Credentials differ only before the protocol matters. So in the quick tier, only the first kind with each verdict takes
  // all protocols.
  const takesAll = isLong || kinds.findIndex((kind) => kind.gets === gets) === at;
  const protocols = rpcProtocols.filter((_, each) => takesAll || each === at % rpcProtocols.length);
  describe(name, () => {
    for (const protocol of protocols) {
      test(`gets ${gets} from every RPC over ${protocol}`, async () => {
        const caller = new RpcCaller(node.url, protocol, await make());
        const verdicts: Record<string, string> = {};
        for (const [rpc, method] of allRpcs) {
          const outcome = await caller.call(method, requestOn(rpc, "open/a"));
          verdicts[rpc] = verdictOf(outcome, { isAppend: appends.includes(rpc) });
          // The caller's own tokens need no rule.
          if (rpcRequirements.get(rpc)?.of === "caller" && gets === "permission_denied") {
            assert.equal(verdicts[rpc], "served");
            verdicts[rpc] = gets;
          }
          // Every caller whose credential isn't rejected may ask who it is.
          if (
            rpcRequirements.get(rpc)?.of === "identity" &&
            (gets === "permission_denied" || name === "no credential")
          ) {
            assert.equal(verdicts[rpc], "served");
            verdicts[rpc] = gets;
          }
          // Rights on other streams may cover a subscription, and the request names none. See push-access.quick.test.ts.
          if (rpcRequirements.get(rpc)?.of === "subscription" && name === "an access token for other streams") {
            assert.equal(outcome.error?.code, "invalid_argument");
            verdicts[rpc] = gets;
          }
          // A list call is never denied. It returns an empty list.
          const isList = rpcRequirements.get(rpc)?.of === "response";
          if (isList && gets === "permission_denied") {
            assert.deepEqual(outcome, { answers: [rpc.endsWith("/Watch") ? { caughtUp: true } : {}] });
            verdicts[rpc] = gets;
          }
        }
        caller.close();
        assert.deepEqual(verdicts, Object.fromEntries([...allRpcs.keys()].map((rpc) => [rpc, gets])));
      });
    }

    test(`gets ${gets} from every REST route and page`, async () => {
      const credential = await make();
      const verdicts: Record<string, string> = {};
      const expected: Record<string, string> = {};
      for (const [route, rpc] of restRpcs) {
        const request = restRequests[route]?.("open/a");
        assert.ok(request !== undefined, `add a request to ${route}`);
        const answer = await ask(node.url, request, credential);
        verdicts[route] = restVerdict(answer, { isAppend: appends.includes(rpc) });
        expected[route] = gets;
        if (rpcRequirements.get(rpc)?.of === "response" && gets === "permission_denied") {
          const empty = route === "rest/list_streams" ? { streams: [] } : { subscriptions: [], enabled: false };
          assert.deepEqual(JSON.parse(answer.body), empty);
          expected[route] = "served";
        }
        if (rpcRequirements.get(rpc)?.of === "subscription" && name === "an access token for other streams") {
          expected[route] = "served";
        }
      }
      for (const [page, operation] of pageOperations) {
        verdicts[page] = restVerdict(await ask(node.url, { method: "GET", path: page }, credential));
        expected[page] = operation === "everybody" ? "served" : gets;
      }
      assert.deepEqual(verdicts, expected);
    });
  });
}

function restVerdict(answer: { status: number; body: string }, how?: { isAppend: boolean }): string {
  if (answer.status !== 401 && answer.status !== 403) return "served";
  const { code, message, detail }: RestError = JSON.parse(answer.body);
  assert.equal(answer.status, code === "unauthenticated" ? 401 : 403);
  return verdictOf({ answers: [], error: { code, message, detail: fromJson(ErrorDetailSchema, detail) } }, how);
}

interface RestError {
  readonly code: string;
  readonly message: string;
  readonly detail: JsonValue;
}

/** Checks that a rejection has all required fields. */
function verdictOf({ error }: Outcome, { isAppend = false } = {}): string {
  const { code, detail } = error ?? {};
  if (code !== "unauthenticated" && code !== "permission_denied") return "served";
  assert.equal(detail?.reason, code === "unauthenticated" ? Reason.UNAUTHENTICATED : Reason.DENIED);
  assert.notEqual(detail?.todo, "");
  assert.notEqual(detail?.requestId, "");
  assert.equal(detail?.fate, isAppend ? Fate.NOTHING_WRITTEN : Fate.UNSPECIFIED);
  return code;
}

describe("a rejection has the form of its protocol", () => {
  const unary = "/tailrace.v1.LogService/Append";
  const stream = "/tailrace.v1.LogService/Tail";
  const forms = [
    { path: unary, type: "application/grpc", status: 200, grpcStatus: "16" },
    { path: stream, type: "application/grpc", status: 200, grpcStatus: "16" },
    { path: unary, type: "application/grpc-web", status: 200, grpcStatus: "16" },
    { path: unary, type: "application/proto", status: 401, answers: "application/json" },
    { path: unary, type: "application/json", status: 401, answers: "application/json" },
    { path: stream, type: "application/connect+proto", status: 200, answers: "application/connect+proto" },
    { path: stream, type: "application/connect+json", status: 200, answers: "application/connect+json" },
  ];
  for (const { path, type, status, grpcStatus, answers = type } of forms) {
    test(`${type} for ${path}`, async () => {
      const session = http2.connect(node.url, known.none.tls);
      const answer = await rawRequest(node.url, { path, headers: { "content-type": type, te: "trailers" } }, session);
      assert.equal(answer.status, status);
      assert.ok(String(answer.headers["content-type"]).startsWith(answers), answer.headers["content-type"]);
      assert.equal(answer.trailers["grpc-status"] ?? answer.headers["grpc-status"], grpcStatus);
      const { reason, fate } = detailIn(answer) ?? {};
      const expected = path === unary ? Fate.NOTHING_WRITTEN : Fate.UNSPECIFIED;
      assert.deepEqual([reason, fate], [Reason.UNAUTHENTICATED, expected]);
    });
  }
});

describe("each RPC needs the operation that docs/reference/rpc.md names, and no other", () => {
  for (const operation of operations) {
    test(operation, async () => {
      const caller = new RpcCaller(node.url, "gRPC", await known.certificate(operation));
      const served: string[] = [];
      for (const [rpc, method] of allRpcs) {
        await node.streams.getForAppend("open/a");
        const outcome = await caller.call(method, requestOn(rpc, "open/a"));
        if (verdictOf(outcome, { isAppend: appends.includes(rpc) }) === "served") served.push(rpc);
      }
      caller.close();
      const expected = [...rpcRequirements].filter(
        ([, needs]) =>
          needs.of === "response" ||
          needs.operation === undefined ||
          [needs, ...(needs.also ?? [])].every((each) => includedIn(operation).includes(each.operation)),
      );
      assert.deepEqual(served.sort(), expected.map(([rpc]) => rpc).sort());
    });
  }
});

describe("a caller without rights on a stream can't tell whether it exists", () => {
  before(async () => {
    await node.streams.getForAppend("secret/known");
  });

  for (const protocol of rpcProtocols) {
    test(`over ${protocol}`, async () => {
      const caller = new RpcCaller(node.url, protocol, await known.certificate("guest"));
      for (const [rpc, method] of allRpcs) {
        if (!["request", "parts"].includes(rpcRequirements.get(rpc)?.of ?? "")) continue;
        const answers = [];
        for (const stream of ["secret/known", "secret/other", "_meta", "_none"]) {
          const { error } = await caller.call(method, requestOn(rpc, stream));
          assert.equal(error?.code, "permission_denied", `${rpc} of ${stream}: ${error?.message}`);
          answers.push(withoutName(JSON.stringify({ ...error, detail: detailJson(error?.detail) }), stream));
        }
        assert.deepEqual(new Set(answers).size, 1, answers.join("\n"));
      }
      caller.close();
    });
  }

  test("over REST", async () => {
    const guest = await known.certificate("guest");
    for (const [route, rpc] of restRpcs) {
      if (rpcRequirements.get(rpc)?.of !== "request") continue;
      const answers = [];
      for (const stream of ["secret/known", "secret/other", "_meta", "_none"]) {
        const request = restRequests[route]?.(stream);
        assert.ok(request !== undefined);
        const { status, body } = await ask(node.url, request, guest);
        assert.equal(status, 403, `${route} of ${stream}: ${body}`);
        answers.push(withoutName(body, stream));
      }
      assert.deepEqual(new Set(answers).size, 1, answers.join("\n"));
    }
  });

  test("in a tail with other streams", async () => {
    await node.streams.getForAppend("open/a");
    const caller = new RpcCaller(node.url, "gRPC", await known.certificate("guest"));
    for (const at of [0, 1, 2]) {
      const answers = [];
      for (const stream of ["secret/known", "secret/other"]) {
        const names = ["open/a", "open/none"].toSpliced(at, 0, stream);
        const { error, answers: frames } = await caller.call(LogService.method.tail, {
          streams: names.map((name) => ({ stream: name })),
        });
        assert.deepEqual(frames, []);
        answers.push(withoutName(JSON.stringify({ ...error, detail: detailJson(error?.detail) }), stream));
      }
      assert.deepEqual(new Set(answers).size, 1, answers.join("\n"));
    }
    caller.close();
  });
});

describe("a caller who may change a stream, but not read it, learns nothing else about it", () => {
  const stream = "open/unread";
  const settings = { retentionAgeS: "1000", retentionBytes: "77777777" };
  let id = "";
  before(async () => {
    const right = await known.certificate("right");
    const caller = new RpcCaller(node.url, "gRPC", right);
    const created = await caller.call(StreamService.method.createStream, { name: stream, settings });
    id = (created.answers[0]?.["stream"] as { id: string } | undefined)?.id ?? "";
    const records = [{ value: "AA==" }, { value: "AA==" }, { value: "AA==" }];
    assert.equal((await caller.call(LogService.method.append, { stream, records })).error, undefined);
    caller.close();
  });

  const { createStream, setSnapshot, trimStream, updateStream } = StreamService.method;
  const cases: { name: string; by: string; method: DescMethod; request: JsonObject; gets: () => unknown }[] = [
    {
      name: "from a creation that is repeated",
      ...{ by: "create", method: createStream, request: { name: stream, settings } },
      gets: () => ({ stream: { name: stream, id, settings } }),
    },
    {
      name: "from a creation with other settings",
      ...{ by: "create", method: createStream, request: { name: stream, settings: { retentionAgeS: "1000" } } },
      gets: () => `Cannot create stream "${stream}": it exists with other settings`,
    },
    {
      name: "from a change of settings",
      ...{ by: "configure", method: updateStream, request: { name: stream, settings: { retentionAgeS: "1000" } } },
      gets: () => ({ stream: { name: stream, id, settings: { retentionAgeS: "1000" } } }),
    },
    {
      name: "from a change of settings with another version",
      by: "configure",
      method: updateStream,
      request: { name: stream, settings: { retentionAgeS: "1000" }, expectedSettingsVersion: "9" },
      gets: () => `Cannot change the settings of stream "${stream}": the settings are not at the expected version`,
    },
    {
      name: "from a trim",
      ...{ by: "delete", method: trimStream, request: { name: stream, logStart: "1" } },
      gets: () => ({ streamId: id, logStart: "1" }),
    },
    {
      name: "from a trim past the end",
      ...{ by: "delete", method: trimStream, request: { name: stream, logStart: "99" } },
      gets: () => `Cannot trim stream "${stream}" to offset 99: the stream ends before this offset`,
    },
    {
      name: "from a snapshot below the log start",
      by: "configure",
      method: setSnapshot,
      request: { name: stream, offset: "1" },
      gets: () =>
        `Cannot save a snapshot of stream "${stream}" at offset 1: a snapshot needs the record before its offset`,
    },
    {
      name: "from a snapshot of another history",
      by: "configure",
      method: setSnapshot,
      request: { name: stream, offset: "2", previousDigest: btoa("12345678") },
      gets: () => `Stream "${stream}" has lost records: it has a different record before this offset`,
    },
    {
      name: "from a snapshot",
      by: "configure",
      method: setSnapshot,
      request: { name: stream, offset: "2" },
      gets: () => ({ streamId: id, snapshot: { offset: "2", hash: "47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU=" } }),
    },
    {
      name: "from a stale snapshot",
      by: "configure",
      method: setSnapshot,
      request: { name: stream, offset: "1" },
      gets: () => `Cannot save a snapshot of stream "${stream}" at offset 1: the stream has a later snapshot`,
    },
  ];
  for (const { name, by, method, request, gets } of cases) {
    test(name, async () => {
      const caller = new RpcCaller(node.url, "gRPC", await known.certificate(by));
      const { answers, error } = await caller.call(method, request);
      caller.close();
      assert.deepEqual(error?.message ?? answers[0], gets());
      const { settings: shown, settingsVersion, nextOffset, logStart, todo = "" } = error?.detail ?? {};
      assert.deepEqual([shown, settingsVersion, nextOffset, logStart], Array(4).fill(undefined));
      assert.doesNotMatch(todo, /\d/);
    });
  }

  test("over REST", async () => {
    const request = { method: "PATCH", path: `/v1/streams/${stream}/settings`, body: '{"retentionAgeS":"1000"}' };
    const { status, body } = await ask(node.url, request, await known.certificate("configure"));
    assert.deepEqual([status, JSON.parse(body)], [200, { name: stream, id, settings: { retentionAgeS: "1000" } }]);
  });
});

test("only callers who may observe the cluster see why a node is not ready", async () => {
  const { state } = node;
  assert.ok(state.kind === "serving");
  node.state = { ...state, notReadyFor: () => "the node is catching up with open/a" };
  const shownTo = async (credential: Credential) => {
    const { status, body } = await ask(node.url, { method: "GET", path: "/readyz" }, credential);
    return [status, JSON.parse(body)];
  };
  for (const credential of [known.none, await known.certificate("guest")]) {
    assert.deepEqual(await shownTo(credential), [503, { ready: false }]);
  }
  const reason = "the node is catching up with open/a";
  assert.deepEqual(await shownTo(await known.certificate("observe")), [503, { ready: false, reason }]);
  node.state = state;
});

describe("an append that isn't allowed writes nothing", () => {
  const record = { records: [{ value: "AA==" }] };
  const cases: { name: string; by: string; stream: string; code: string; reason: Reason }[] = [
    { name: "to a missing stream, without the right to create it", by: "append", stream: "open/new", ...denied },
    { name: "to a stream of the system", by: "guest", stream: "_meta", ...denied },
    { name: "to a stream of the system, by an administrator", by: "admin", stream: "_meta", ...invalid },
    { name: "to no stream", by: "guest", stream: "", ...invalid },
    { name: "to a name that no stream can have", by: "guest", stream: "open/../secret", ...invalid },
  ];
  for (const { name, by, stream, code, reason } of cases) {
    test(name, async () => {
      const credential = await known.certificate(by, { roles: by === "admin" ? ["admin"] : [] });
      for (const protocol of rpcProtocols) {
        const caller = new RpcCaller(node.url, protocol, credential);
        for (const method of [LogService.method.append, LogService.method.appendStream]) {
          const { error } = await caller.call(method, { stream, ...record });
          const { reason: why, fate } = error?.detail ?? {};
          assert.deepEqual(
            { code: error?.code, why, fate },
            { code, why: reason, fate: Fate.NOTHING_WRITTEN },
            `${method.name} over ${protocol}: ${error?.message}`,
          );
        }
        caller.close();
      }
      assert.throws(() => node.streams.get("open/new"), { reason: "stream_not_found" });
    });
  }
});

test("a caller without a credential gets what the policy allows to anonymous", async () => {
  await node.streams.getForAppend("open/a");
  await node.streams.getForAppend("news");
  const rule = { subject: "anonymous", allow: ["read"] as const, streams: ["news"] };
  node.permissions.use({ ...policy, rules: [...policy.rules, rule] });
  const read = async (stream: string, credential: Credential) =>
    (await ask(node.url, { method: "GET", path: `/v1/streams/${stream}/records` }, credential)).status;
  const nobody = await known.certificate("nobody");
  const expired = await known.token("right", { exp: past() });
  assert.deepEqual(
    {
      news: await read("news", known.none),
      other: await read("open/a", known.none),
      missing: await read("none", known.none),
      // The anonymous rule doesn't apply to callers with a credential, whether valid or expired.
      withCertificate: await read("news", nobody),
      withExpiredToken: await read("news", expired),
    },
    { news: 200, other: 401, missing: 401, withCertificate: 403, withExpiredToken: 401 },
  );
  const list = await ask(node.url, { method: "GET", path: "/v1/streams" }, known.none);
  assert.deepEqual(
    JSON.parse(list.body).streams.map(({ name }: { name: string }) => name),
    ["news"],
  );
  assert.equal((await ask(node.url, { method: "GET", path: "/metrics" }, known.none)).status, 401);
  node.permissions.use(policy);
});

function detailJson(detail: ErrorDetail | undefined): JsonValue {
  return detail === undefined ? null : toJson(ErrorDetailSchema, detail);
}

/** An error without the parts that differ between streams. */
function withoutName(text: string, stream: string): string {
  return text.replaceAll(stream, "STREAM").replace(/"requestId":"[^"]+"/, "");
}

describe("a list", () => {
  before(async () => {
    // More streams than a node checks in one iteration of the event loop.
    const hidden = Array.from({ length: 120 }, (_, number) => `list/hidden-${number}`);
    const names = ["hidden-0", "list/a", "list/b", ...hidden, "list/z", "zz-hidden"];
    for (const name of names) await node.streams.getForAppend(name);
  });

  for (const pageSize of [1, 2, 3, 100]) {
    test(`with pages of ${pageSize} names only what the caller may read`, async () => {
      node.permissions.use({
        ...policy,
        rules: [...policy.rules, { subject: "cert:lister", allow: ["read"], streams: ["list/a", "list/b", "list/z"] }],
      });
      const lister = await known.certificate("lister");
      for (const prefix of ["", "list/", "list/hidden", "hidden", "_"]) {
        const pages: string[][] = [];
        let token = "";
        do {
          const query = new URLSearchParams({ prefix, page_size: String(pageSize), page_token: token });
          const { status, body } = await ask(node.url, { method: "GET", path: `/v1/streams?${query}` }, lister);
          assert.equal(status, 200);
          assert.doesNotMatch(body, /hidden|_meta|open|secret/);
          const page: { streams: { name: string }[]; nextPageToken?: string } = JSON.parse(body);
          pages.push(page.streams.map(({ name }) => name));
          token = page.nextPageToken ?? "";
        } while (token !== "");
        const expected = ["list/a", "list/b", "list/z"].filter((name) => name.startsWith(prefix));
        assert.deepEqual(pages.flat(), expected);
        assert.equal(pages.length, Math.max(1, Math.ceil(expected.length / pageSize)), "no page is short");
      }
    });
  }
});
