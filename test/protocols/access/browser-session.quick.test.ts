/** A page of the node's own origin turns a token into a cookie, for requests that can't have headers. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { JwtVerifier } from "../../../src/access/jwt.ts";
import { systemClock } from "../../../src/host/clock.ts";
import { lookupToConnect } from "../../../src/host/name-lookup.ts";
import { Permissions } from "../../../src/server/service/auth/permissions.ts";
import { AccessService } from "../../../src/wire/gen/tailrace/v1/access_pb.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { asObject } from "../support/callers.ts";
import {
  ask,
  audience,
  bearer,
  type Credential,
  Credentials,
  issuer,
  RpcCaller,
  type SecuredNode,
  startSecuredNode,
} from "../support/secured-node.ts";
import { startTestNode } from "../support/test-node.ts";

const lifetimeMs = 3_600_000;
const streams = { method: "GET", path: "/v1/streams" } as const;
const policy = {
  roles: new Map(),
  rules: [{ subject: `jwt:${issuer}:ana`, allow: ["read" as const], streams: ["*"] }],
};

const session = { method: "POST", path: "/v1/session" } as const;

const folder = temporaryFolder();
let credentials: Credentials;
let node: SecuredNode;
let stranger: Credential;
let ana: Credential;
let token: string;
let large: Credential;
let lasting: Credential;
before(async () => {
  credentials = await Credentials.create(folder);
  // Pages of this origin may call the node.
  const settings = { corsOrigins: ["https://app.example.com"] };
  node = await startSecuredNode(credentials, policy, { settings });
  stranger = credentials.none;
  ana = await credentials.token("ana");
  token = ana.headers["authorization"]?.slice("Bearer ".length) ?? "";
  lasting = await credentials.token("ana", { exp: Math.floor(Date.now() / 1000) + 10 * 365 * 86_400 });
  large = await credentials.token("ana", { groups: "g".repeat(4_000) });
});
after(() => node.close());

const begin = (credential: Credential) => ask(node.url, session, credential);
const withCookie = (cookie: string, headers: Record<string, string>): Credential => ({
  tls: stranger.tls,
  headers: { cookie: `theme=dark; ${cookie}`, ...headers },
});

test("the cookie is hidden from scripts and other sites, and expires with the token", async () => {
  const { status, headers } = await begin(ana);
  const [cookie = ""] = [headers["set-cookie"] ?? []].flat();
  const [value = "", ...attributes] = cookie.split("; ");
  assert.deepEqual([status, value], [204, `__Host-tailrace=${token}`]);
  const expires = attributes.find((attribute) => attribute.startsWith("Expires=")) ?? "";
  const others = attributes.filter((attribute) => attribute !== expires).sort();
  assert.deepEqual(others, ["HttpOnly", "Path=/", "SameSite=Strict", "Secure"]);
  const leftMs = Date.parse(expires.slice("Expires=".length)) - Date.now();
  assert.ok(leftMs > lifetimeMs - 60_000 && leftMs <= lifetimeMs, `${leftMs} ms`);

  const own = withCookie(value, { "sec-fetch-site": "same-origin" });
  assert.deepEqual(
    [(await ask(node.url, streams, own)).status, (await ask(node.url, streams, stranger)).status],
    [200, 401],
  );
});

test("the cookie is ignored for pages of other origins and for programs", async () => {
  for (const headers of [{ "sec-fetch-site": "same-site" }, { "sec-fetch-site": "cross-site" }, {}]) {
    const { status } = await ask(node.url, streams, withCookie(`__Host-tailrace=${token}`, headers));
    assert.ok(status === 401 || status === 403, `${JSON.stringify(headers)}: ${status}`);
  }
});

test("an ignored cookie is named as the reason for a rejection", async () => {
  const { status, headers, body } = await ask(node.url, streams, withCookie(`__Host-tailrace=${token}`, {}));
  assert.deepEqual([status, headers["www-authenticate"]], [401, 'Bearer realm="tailrace"']);
  assert.match(JSON.parse(body).message, /session cookie is valid only for pages .*Sec-Fetch-Site: same-origin/);
});

test("a page of another origin can't begin a session", async () => {
  const pages = [
    { origin: "https://app.example.com", "sec-fetch-site": "cross-site" },
    { origin: "https://app.example.com", "sec-fetch-site": "same-site" },
    { origin: "https://app.example.com" },
  ];
  for (const headers of pages) {
    const credential = { ...ana, headers: { ...ana.headers, ...headers } };
    const { status, body, headers: answered } = await begin(credential);
    assert.deepEqual([status, answered["set-cookie"]], [403, undefined]);
    assert.match(JSON.parse(body).message, /only for pages of the node's own origin/);
  }
});

test("beginning a session needs a token, not a certificate", async () => {
  assert.equal((await begin(stranger)).status, 401);
  assert.equal((await begin(bearer(stranger, "wrong"))).status, 401);
});

test("a node that can't check a token sets no cookie, even for a caller with a certificate", async () => {
  const { server, authority } = credentials;
  const permissions = new Permissions();
  const withoutKeys = await startTestNode({ tls: { ...server, ca: authority.ca }, permissions });
  const { tls } = await credentials.certificate("gateway");
  const { status, headers, body } = await ask(withoutKeys.url, session, bearer({ tls, headers: {} }, "x"));
  assert.deepEqual([status, headers["set-cookie"]], [401, undefined]);
  assert.match(JSON.parse(body).message, /accepts are the cluster's access tokens/);
  await withoutKeys.close();
});

test("cookies and access tokens expire with the JWT, although the node accepts it for a minute longer", async () => {
  const accepted = { keySet: { file: credentials.keySet }, issuers: [issuer], audiences: [audience] };
  const tokens = new JwtVerifier(accepted, { clock: systemClock, lookup: lookupToConnect });
  const tolerant = await startSecuredNode(credentials, policy, { tokens });
  const create = async (credential: Credential) => {
    const caller = new RpcCaller(tolerant.url, "gRPC", credential);
    const { answers, error } = await caller.call(AccessService.method.createToken, { allow: ["read"], streams: ["a"] });
    caller.close();
    return error?.code ?? String(asObject(answers[0]?.["accessToken"] ?? {})["expires"]);
  };
  const nowS = Math.floor(Date.now() / 1000);
  const valid = await credentials.token("ana", { exp: nowS + 600 });
  const { headers } = await ask(tolerant.url, session, valid);
  const expires = /Expires=([^;]+)/.exec(String(headers["set-cookie"]))?.[1] ?? "";
  assert.deepEqual([Date.parse(expires), Date.parse(await create(valid))], Array(2).fill((nowS + 600) * 1000));

  const expired = await credentials.token("ana", { exp: nowS - 1 });
  assert.equal((await ask(tolerant.url, streams, expired)).status, 200);
  const answer = await ask(tolerant.url, session, expired);
  assert.deepEqual([answer.status, answer.headers["set-cookie"]], [401, undefined]);
  assert.equal(await create(expired), "unauthenticated");
  await tolerant.close();
});

test("a cookie lasts no longer than browsers allow, however long the token does", async () => {
  const { status, headers } = await begin(lasting);
  const expires = /Expires=([^;]+)/.exec(String(headers["set-cookie"]))?.[1] ?? "";
  assert.equal(status, 204);
  assert.ok(Date.parse(expires) < Date.now() + 400 * 86_400_000, expires);
});

test("a token that is too large for a cookie is rejected", async () => {
  const { status, body } = await begin(large);
  assert.deepEqual([status, JSON.parse(body).detail.field], [400, "authorization"]);
});

test("a page can end its session", async () => {
  const { status, headers } = await ask(node.url, { method: "DELETE", path: "/v1/session" }, ana);
  assert.deepEqual([status, /^__Host-tailrace=; Max-Age=0;/.test(String(headers["set-cookie"]))], [204, true]);
});

test("a page can end a session whose token the node rejects", async () => {
  const foreign = withCookie("__Host-tailrace=of.another.node", { "sec-fetch-site": "same-origin" });
  const { status, headers } = await ask(node.url, { method: "DELETE", path: "/v1/session" }, foreign);
  assert.deepEqual([status, /^__Host-tailrace=; Max-Age=0;/.test(String(headers["set-cookie"]))], [204, true]);
});
