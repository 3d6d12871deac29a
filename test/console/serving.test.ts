/** The responses that deliver the console, without a browser. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as http from "node:http";
import * as path from "node:path";
import { buffer } from "node:stream/consumers";
import { after, describe, test } from "node:test";
import { fileURLToPath } from "node:url";
import { gunzipSync } from "node:zlib";
import { Hono } from "hono";
import { pino } from "pino";
import { freePorts } from "../../src/cli/serve/free-ports.ts";
import { createNode, type NodeOptions } from "../../src/node.ts";
import { ask, Credentials, startSecuredNode } from "../protocols/support/secured-node.ts";
import { smallLog, temporaryFolder } from "../support/data-folder.ts";
import { cliCommand, ServerProcess, startNode } from "../support/node-process.ts";
import { hasDeno, runtimePrograms } from "../support/runtimes.ts";
import { unless } from "../support/skip.ts";
import { until } from "../support/until.ts";
import { assertServesConsole } from "./support/served.ts";

const timeout = 60_000;
const root = fileURLToPath(new URL("../../", import.meta.url));
const browser = { accept: "text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8" };

const start = (more: Partial<NodeOptions>) =>
  createNode({ dataFolder: temporaryFolder(), log: smallLog, logger: pino({ level: "silent" }), ...more });
const node = await start({ listen: { host: "127.0.0.1", port: 0 } });
after(() => node.close());

/** Unlike `fetch`, it adds no headers, follows no redirect and decompresses nothing. */
async function request(url: string, headers: Record<string, string> = {}, method = "GET") {
  const response = await new Promise<http.IncomingMessage>((resolve, reject) => {
    http.request(url, { method, headers, agent: false }, resolve).on("error", reject).end();
  });
  return { status: response.statusCode, headers: response.headers, body: await buffer(response) };
}

describe("the page", () => {
  const url = `${node.url}/console/`;

  test("may run only its own script and style, and can't be framed", async () => {
    await assertServesConsole(node.url);
    const { headers } = await request(url);
    const expected = {
      "content-type": "text/html; charset=utf-8",
      "cache-control": "no-cache, max-age=0",
      "x-frame-options": "DENY",
      "x-content-type-options": "nosniff",
      "referrer-policy": "no-referrer",
    };
    assert.deepEqual(Object.fromEntries(Object.keys(expected).map((name) => [name, headers[name]])), expected);
  });

  test("is under 200,000 bytes gzipped, and is sent plain unless the client accepts gzip", async () => {
    const gzipped = await request(url, { "accept-encoding": "gzip, br" });
    assert.equal(gzipped.headers["content-encoding"], "gzip");
    assert.match(gzipped.headers.vary ?? "", /Accept-Encoding/);
    assert.ok(gzipped.body.length < 200_000, `${gzipped.body.length} bytes`);
    for (const headers of [{}, { "accept-encoding": "gzip;q=0" }]) {
      assert.ok((await request(url, headers)).body.equals(gunzipSync(gzipped.body)));
    }
  });

  test("names the licences of its libraries", async () => {
    const html = String((await request(url)).body);
    assert.match(html, /^preact [\d.]+: MIT\n.*Copyright/ms);
    assert.match(html, /^@connectrpc\/connect-web [\d.]+: Apache-2.0$/m);
  });

  test("is not sent again to a browser that has it", async () => {
    const { etag = "" } = (await request(url)).headers;
    const cached = await request(url, { "if-none-match": etag });
    assert.deepEqual([cached.status, cached.body.length], [304, 0]);
    assert.equal((await request(url, { "if-none-match": 'W/"older"' })).status, 200);
  });

  test("answers HEAD, and no other method or path", async () => {
    const head = await request(url, {}, "HEAD");
    const length = String((await request(url)).body.length);
    assert.deepEqual([head.status, head.headers["content-length"], head.body.length], [200, length, 0]);
    assert.equal((await request(url, {}, "POST")).status, 405);
    assert.equal((await request(`${url}streams`)).status, 404);
  });
});

test("a browser that opens / is sent to the console, and curl gets the examples", async () => {
  for (const target of ["/", "/?from=link", "/console"]) {
    const { status, headers } = await request(`${node.url}${target}`, browser);
    assert.deepEqual([status, headers.location], [302, "./console/"], target);
  }
  for (const accept of [{}, { accept: "*/*" }, { accept: "text/html;q=0, */*" }]) {
    const { status, headers, body } = await request(`${node.url}/`, accept);
    assert.deepEqual([status, headers["content-type"]], [200, "text/plain; charset=UTF-8"]);
    assert.match(String(body), /^tailrace: a durable log. Try:\n/);
    assert.match(headers.vary ?? "", /^Accept\b/);
  }
});

const mounts = {
  "at the root": { prefix: "", app: new Hono().route("/", node.app) },
  "below a prefix": { prefix: "/a/log", app: new Hono().basePath("/a").route("/log", node.app) },
  "below a parameter": { prefix: "/a:%C3%A9", app: new Hono().route("/:shop", node.app) },
  "in an app that ignores trailing slashes": {
    prefix: "/log",
    app: new Hono({ strict: false }).route("/log", node.app),
  },
};
for (const [name, { prefix, app }] of Object.entries(mounts)) {
  test(`mounted ${name}, each way in leads to the page`, async () => {
    const base = `http://shop.example${prefix}`;
    for (const url of [base, `${base}/`, `${base}/console`]) {
      const { headers } = await app.request(url, { headers: browser });
      assert.equal(new URL(headers.get("location") ?? "", url).href, `${base}/console/`, url);
    }
    assert.match(await (await app.request(`${base}/console/`)).text(), /^<!doctype html>/);
  });
}

test("a host app keeps the requests for its prefix with a slash that don't come from a browser", async () => {
  const app = new Hono().route("/log", node.app).get("*", (c) => c.text("the host's"));
  assert.equal(await (await app.request("/log/")).text(), "the host's");
});

test("a secured node serves the page without a valid credential, and nothing else", { timeout }, async () => {
  const credentials = await Credentials.create(temporaryFolder());
  const secured = await startSecuredNode(credentials, { roles: new Map(), rules: [] });
  try {
    const { tls, headers } = await credentials.token("ana", { exp: 1 });
    const cookie = `__Host-tailrace=${headers["authorization"]?.slice("Bearer ".length)}`;
    for (const sent of [{}, headers, { cookie, "sec-fetch-site": "none" }]) {
      const statusOf = async (target: string, accept: object) =>
        (await ask(secured.url, { method: "GET", path: target }, { tls, headers: { ...sent, ...accept } })).status;
      const statuses = [statusOf("/console/", {}), statusOf("/", browser), statusOf("/", {})];
      assert.deepEqual(await Promise.all([...statuses, statusOf("/version", browser)]), [200, 302, 401, 401]);
    }
  } finally {
    await secured.close();
  }
});

test("a node that still waits for its cluster serves the page", { timeout }, async () => {
  const [api, peer] = (await freePorts("127.0.0.1", 2)).map((port) => `127.0.0.1:${port}`);
  const flags = `--listen ${api} --peer-listen ${peer} --seeds ${peer} --bootstrap-expect 3`.split(" ");
  const waiting = new ServerProcess([...cliCommand, "serve", "--data", temporaryFolder(), ...flags]);
  await until(() => waiting.output().includes("Found 1 of the 3 nodes"));
  await assertServesConsole(`http://${api}`);
  await waiting.end("SIGTERM");
});

test("--console off removes the page, the redirects and the address in the log", { timeout }, async () => {
  const off = await startNode({ data: temporaryFolder(), args: ["--console", "off"] });
  const statuses = ["/", "/console", "/console/"].map(async (to) => (await request(off.url + to, browser)).status);
  assert.deepEqual(await Promise.all(statuses), [200, 404, 404]);
  await until(() => off.output().includes("Ready at"));
  await off.end("SIGTERM");
  assert.doesNotMatch(off.output(), /\/console\//);
});

test("a mounted node without the console leaves its paths to the host app", { timeout }, async () => {
  await using off = await start({ api: { console: false } });
  const app = new Hono().route("/log", off.app).get("*", (c) => c.text("the host's"));
  for (const target of ["/log/", "/log/console", "/log/console/"]) {
    assert.equal(await (await app.request(target, { headers: browser })).text(), "the host's", target);
  }
});

// test/project/package.test.ts covers Node.
test("a node on Deno serves the page", { timeout, ...unless(hasDeno, "Deno is not installed") }, async () => {
  const { program = [] } = runtimePrograms.find(({ runtime }) => runtime === "deno") ?? {};
  const deno = await startNode({ data: temporaryFolder(), program });
  await assertServesConsole(deno.url);
  await deno.end("SIGTERM");
});

test("a checkout without the bundle starts, and its page says how to build it", { timeout }, async () => {
  const checkout = temporaryFolder();
  const filter = (file: string) => !file.includes("document.gen.ts");
  fs.cpSync(path.join(root, "src"), path.join(checkout, "src"), { recursive: true, filter });
  fs.symlinkSync(path.join(root, "node_modules"), path.join(checkout, "node_modules"));
  const program = [path.join(root, "node_modules/.bin/bun"), path.join(checkout, "src/cli/main.ts")];
  const unbuilt = await startNode({ data: path.join(checkout, "data"), program });
  const { status, body } = await request(`${unbuilt.url}/console/`);
  await unbuilt.end("SIGTERM");
  assert.equal(status, 501);
  assert.match(String(body), /has not been built.*npm run build:console/);
});
