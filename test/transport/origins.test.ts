/** Which web pages may call a node. The tests set the headers that browsers send, which a page can't change. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import { ask as askSecurely } from "../protocols/support/secured-node.ts";
import { TestAuthority } from "../support/certificates.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { cliCommand, type NodeProcess, ServerProcess, startNode } from "../support/node-process.ts";
import { needsIsolation } from "../support/skip.ts";
import { type Http1Answer, readAnswer } from "./support/http1.ts";

const folder = temporaryFolder();
const records = "/v1/streams/notes/records";
const json = { "content-type": "application/json" };
const text = { "content-type": "text/plain" };
const localPage = "http://localhost:5173";
const otherPage = "https://evil.example";

/** Sends a request with these headers; a `host` ends in `:PORT`, which stands for the node's port. */
function ask(node: NodeProcess, method: string, target: string, headers: Record<string, string>): Promise<Http1Answer> {
  const { port } = new URL(node.url);
  const named = Object.entries(headers).map(([name, value]) => [name, value.replace("PORT", port)]);
  const body = method === "POST" ? Buffer.from(target === records ? "a note" : '{"stream":"notes"}') : undefined;
  return readAnswer(node.url, { method, path: target, headers: Object.fromEntries(named), body });
}

interface Case {
  readonly who: string;
  readonly headers: Record<string, string>;
  readonly allowed: boolean;
  /** Restricts the case to one of the two kinds of request. */
  readonly only?: "GET" | "POST";
}

const untrusted = { "accept-language": "en", "accept-encoding": "gzip, deflate", "user-agent": "Mozilla/5.0" };

const cases: Case[] = [
  { who: "curl", headers: {}, allowed: true },
  { who: "a program that knows the machine by another name", headers: { host: "log.internal:PORT" }, allowed: true },
  {
    who: "fetch() of Node, by another name",
    headers: { host: "log.internal:PORT", "accept-language": "*", "sec-fetch-mode": "cors" },
    allowed: true,
  },
  {
    who: "fetch() of Deno, by another name",
    headers: { host: "log.internal:PORT", "accept-language": "*", "accept-encoding": "gzip,br" },
    allowed: true,
  },
  { who: "a program without a host", headers: { host: "" }, allowed: true },
  ...[
    localPage,
    "http://127.0.0.1:3000",
    "http://[::1]:3000",
    "https://LOCALHOST",
    "http://app.localhost:1",
    "http://0.0.0.0:80",
  ].map((origin) => ({
    who: `a page of ${origin}`,
    headers: { origin, "sec-fetch-site": "cross-site" },
    allowed: true,
  })),
  { who: "a page of localhost, in an old browser", headers: { origin: localPage }, allowed: true },
  ...[otherPage, "null", "http://localhost.evil.example", "http://127.0.0.1.evil.example", "http://10.0.0.5:5173"].map(
    (origin) => ({ who: `a page of ${origin}`, headers: { origin, "sec-fetch-site": "cross-site" }, allowed: false }),
  ),
  { who: "a page of another origin, in an old browser", headers: { origin: otherPage }, allowed: false },
  {
    who: "a picture in a page of another origin",
    headers: { "sec-fetch-site": "cross-site", "sec-fetch-mode": "no-cors" },
    allowed: false,
  },
  {
    who: "a link that was followed",
    headers: { "sec-fetch-site": "cross-site", "sec-fetch-mode": "navigate", "sec-fetch-dest": "document" },
    allowed: true,
    only: "GET",
  },
  {
    who: "a form of another origin",
    headers: { "sec-fetch-site": "cross-site", "sec-fetch-mode": "navigate", "sec-fetch-dest": "document" },
    allowed: false,
    only: "POST",
  },
  {
    who: "an address that was typed",
    headers: { "sec-fetch-site": "none", "sec-fetch-mode": "navigate" },
    allowed: true,
  },
  {
    who: "a page whose host name resolves to this machine (DNS rebinding)",
    headers: { host: "evil.example:PORT", origin: "http://evil.example:PORT", ...untrusted },
    allowed: false,
  },
  {
    who: "reads by such a page, which have no origin",
    headers: { host: "evil.example:PORT", ...untrusted },
    allowed: false,
  },
  {
    who: "reads by such a page, which the browser marks as same-origin",
    headers: { host: "evil.example:PORT", "sec-fetch-site": "same-origin" },
    allowed: false,
  },
  {
    who: "a page behind a proxy that passes the host on",
    headers: { host: "log.example", origin: "https://log.example", "sec-fetch-site": "same-origin" },
    allowed: true,
  },
  {
    who: "a page behind a proxy with default settings",
    headers: { origin: "https://log.example", "sec-fetch-site": "same-origin" },
    allowed: true,
  },
  {
    who: "a page behind a proxy without TLS",
    headers: { host: "log.example", origin: "http://log.example", ...untrusted },
    allowed: true,
  },
  {
    who: "a WebSocket of another origin",
    headers: {
      origin: otherPage,
      upgrade: "websocket",
      "sec-websocket-version": "13",
      "sec-websocket-key": "AAAAAAAAAAAAAAAAAAAAAA==",
    },
    allowed: false,
    only: "GET",
  },
];

describe("a node on loopback", () => {
  let node: NodeProcess;
  before(async () => {
    node = await startNode({ data: path.join(folder, "loopback") });
    assert.equal((await ask(node, "POST", records, text)).status, 200);
  });
  after(() => node.end("SIGTERM"));

  for (const { who, headers, allowed, only } of cases)
    test(`${allowed ? "serves" : "rejects"} ${who}`, async () => {
      if (only !== "POST") {
        const read = await ask(node, "GET", records, { accept: "text/plain", ...headers });
        assert.deepEqual(
          [read.status, read.body.toString().startsWith("a note\n")],
          allowed ? [200, true] : [403, false],
        );
      }
      if (only === "GET") return;
      assert.equal((await ask(node, "POST", records, { ...text, ...headers })).status, allowed ? 200 : 403);
      const rpc = await ask(node, "POST", "/tailrace.v1.LogService/Read", { ...json, ...headers });
      assert.equal(rpc.status, allowed ? 200 : 403);
      if (!allowed) assert.match(rpc.body.toString(), /"permission_denied".*--cors-origins/);
      const seen = rpc.headers.get("access-control-allow-origin");
      assert.equal(
        seen,
        allowed && !("host" in headers) && headers["sec-fetch-site"] !== "same-origin" ? headers["origin"] : undefined,
      );
    });

  test("allows the preflights of permitted pages, including those for private networks", async () => {
    const preflight = (origin: string) =>
      ask(node, "OPTIONS", "/tailrace.v1.LogService/Append", {
        origin,
        "access-control-request-method": "POST",
        "access-control-request-headers": "content-type,x-grpc-web",
        "access-control-request-private-network": "true",
      });
    const { status, headers } = await preflight(localPage);
    const [origin, network] = ["origin", "private-network"].map((name) => headers.get(`access-control-allow-${name}`));
    assert.deepEqual([status, origin, network], [204, localPage, "true"]);
    const other = await preflight(otherPage);
    assert.deepEqual([other.status, other.headers.get("access-control-allow-origin")], [403, undefined]);
  });

  test("names a rejected origin in its log, once", () => {
    const named = node.output().match(/--cors-origins https:\/\/evil\.example/g);
    assert.equal(named?.length, 1, node.output());
  });

  test("tells a page that was opened from a file what to do", async () => {
    const { body } = await ask(node, "POST", records, { ...text, origin: "null", "sec-fetch-site": "cross-site" });
    assert.match(body.toString(), /Open the page from a web server/);
  });
});

test("a node on loopback serves pages of the origins that --cors-origins names", async () => {
  const node = await startNode({
    data: path.join(folder, "listed"),
    args: ["--cors-origins", "https://app.example,HTTP://b.example:80/"],
  });
  const status = async (origin: string) => {
    const { status, headers } = await ask(node, "POST", records, { ...text, origin, "sec-fetch-site": "cross-site" });
    return [status, headers.get("access-control-allow-origin")];
  };
  for (const origin of ["https://app.example", "http://b.example", localPage])
    assert.deepEqual(await status(origin), [200, origin]);
  assert.deepEqual(await status(otherPage), [403, undefined]);
  await node.end("SIGTERM");
});

test(
  "nodes with --cors-origins '*' and nodes that listen beyond loopback serve pages of every origin",
  needsIsolation(),
  async () => {
    for (const args of [
      ["--cors-origins", "*"],
      ["--listen", "0.0.0.0:0"],
    ]) {
      const node = await startNode({ data: path.join(folder, args[0] ?? ""), args });
      const answer = await ask(node, "POST", records, { ...text, origin: otherPage, "sec-fetch-site": "cross-site" });
      assert.deepEqual([answer.status, answer.headers.get("access-control-allow-origin")], [200, "*"]);
      await node.end("SIGTERM");
    }
  },
);

for (const [host, otherOrigin, options] of [
  ["0.0.0.0", otherPage, needsIsolation()],
  ["127.0.0.1", "http://localhost:5173", {}],
] as const)
  test(`pages of other origins can't use the certificate in the user's browser, on ${host}`, options, async () => {
    const authority = await TestAuthority.create(path.join(folder, `certs-${host}`));
    const server = await authority.server();
    const client = await authority.client("ana");
    const tls = { ca: authority.pem, cert: fs.readFileSync(client.cert), key: fs.readFileSync(client.key) };
    const secured = [
      "--tls-cert",
      server.cert,
      "--tls-key",
      server.key,
      "--client-ca",
      authority.ca,
      "--listen",
      `${host}:0`,
    ];
    const node = new ServerProcess([
      ...cliCommand,
      "serve",
      "--data",
      path.join(folder, `secured-${host}`),
      ...secured,
    ]);
    const port = await node.until("it was ready", () => /Ready at https:\/\/[\d.]+:(\d+)/.exec(node.output())?.[1]);
    const status = async (method: string, headers: Record<string, string>) =>
      (await askSecurely(`https://127.0.0.1:${port}`, { method, path: "/v1/streams" }, { tls, headers })).status;
    const cross = { origin: otherOrigin, "sec-fetch-site": "cross-site" };
    assert.equal(await status("GET", {}), 200);
    assert.equal(await status("GET", { origin: `https://127.0.0.1:${port}`, "sec-fetch-site": "same-origin" }), 200);
    assert.equal(await status("GET", cross), 403);
    assert.equal(await status("GET", { "sec-fetch-site": "cross-site" }), 403);
    assert.equal(await status("POST", { ...cross, "sec-fetch-site": "same-site" }), 403);
    assert.equal(await status("OPTIONS", { ...cross, "access-control-request-method": "GET" }), 204);
    await node.end("SIGTERM");
  });
