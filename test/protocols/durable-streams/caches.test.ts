/** The protocol behind a caching nginx, and in a browser. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import { ifChromium, type Pages, startPages } from "../../browser/support/pages.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { hasNginx, type Nginx, runNginx } from "../../support/nginx.ts";
import { startNode } from "../../support/node-process.ts";
import { unless } from "../../support/skip.ts";
import { offsetOf, plain, request } from "./requests.ts";

const options = { timeout: 120_000 };
const folder = temporaryFolder();
const node = await startNode({ data: path.join(folder, "data"), args: ["--cors-origins", "*"] });
after(() => node.end("SIGKILL"));

test("readers that join a busy stream one after another get the same cursor", options, async () => {
  await request(node.url, "PUT", "busy", plain);
  let cursors: string[] = [];
  for (let offset = 0; offset < 6; offset++) {
    await request(node.url, "POST", "busy", plain, "a");
    const polls = [...cursors, ""].map(async (sent) => {
      const { headers } = await request(
        node.url,
        "GET",
        `busy?offset=${offsetOf(offset)}&live=long-poll&cursor=${sent}`,
      );
      assert.ok(Number(headers["stream-cursor"]) > Number(sent));
      return String(headers["stream-cursor"]);
    });
    cursors = await Promise.all(polls);
  }
  // An interval of the protocol may end during the last round.
  assert.ok(new Set(cursors).size <= 2, cursors.join());
});

test("a tag that a CDN has weakened still matches", options, async () => {
  await request(node.url, "PUT", "weak", plain, "a");
  for (const target of ["weak?offset=-1", "weak?offset=-1&live=long-poll"]) {
    const { etag } = (await request(node.url, "GET", target)).headers;
    const { status, headers } = await request(node.url, "GET", target, { "if-none-match": `W/${etag}` });
    assert.deepEqual([status, headers["cache-control"]], [304, "public, no-cache, max-age=0"]);
  }
});

test("events are private", options, async () => {
  await request(node.url, "PUT", "events", { ...plain, "stream-closed": "true" }, "a");
  const { headers } = await request(node.url, "GET", "events?offset=-1&live=sse");
  assert.equal(headers["cache-control"], "private, no-store, no-cache");
});

test("the response to a GET without an origin also suits a page", options, async () => {
  await request(node.url, "PUT", "any", plain, "a");
  const query = new URLSearchParams({ connect: "v1", encoding: "json", message: '{"stream":"any"}' });
  for (const target of ["v1/stream/any", "v1/streams/any/records", `tailrace.v1.LogService/Read?${query}`]) {
    const { headers } = await fetch(`${node.url}/${target}`);
    assert.deepEqual(
      [headers.get("access-control-allow-origin"), headers.has("access-control-expose-headers")],
      ["*", true],
      target,
    );
  }
});

describe("behind a cache that keeps all it may", unless(hasNginx, "nginx is not installed"), () => {
  let cache: Nginx;
  before(async () => {
    cache = await runNginx(
      (port) => `proxy_cache_path ${folder}/cache keys_zone=all:1m use_temp_path=off;
        server {
          listen 127.0.0.1:${port};
          location / {
            proxy_pass ${node.url}; proxy_cache all; proxy_cache_valid any 1h; proxy_cache_lock on; proxy_cache_lock_timeout 60s;
            proxy_cache_lock_age 60s; add_header x-cache $upstream_cache_status always;
          }
        }`,
    );
  });
  after(() => cache.close());

  const send = (method: string, target: string, body?: string) => request(cache.url, method, target, plain, body);
  const poll = (name: string, offset: number, cursor = "") =>
    send("GET", `${name}?offset=${offsetOf(offset)}&live=long-poll${cursor && `&cursor=${cursor}`}`);

  test("a client reads what it has written", options, async () => {
    assert.equal((await send("GET", "own?offset=-1")).status, 404);
    await send("PUT", "own", "a");
    for (const expected of ["a", "ab", "abb"]) {
      assert.equal((await send("GET", "own?offset=-1")).body, expected);
      assert.equal((await poll("own", 0)).body, expected);
      await send("POST", "own", "b");
    }
  });

  test("the long polls of many readers become one request", options, async () => {
    await send("PUT", "popular", "a");
    const cursor = (await poll("popular", 0)).headers["stream-cursor"];
    const polls = Array.from({ length: 20 }, () => poll("popular", 1, cursor));
    await send("POST", "popular", "b");
    const responses = await Promise.all(polls);
    assert.deepEqual(new Set(responses.map(({ body }) => body)), new Set(["b"]));
    assert.equal(responses.filter(({ headers }) => headers["x-cache"] === "MISS").length, 1);
  });

  test("a live reader of a new stream gets nothing of an earlier one with the same name", options, async () => {
    for (const content of ["old", "new"]) {
      await send("PUT", "again", "first");
      const cursor = (await poll("again", 0)).headers["stream-cursor"];
      await send("POST", "again", content);
      assert.equal((await poll("again", 1, cursor)).body, content);
      await send("DELETE", "again");
    }
  });
});

describe("in a browser", ifChromium, () => {
  let pages: Pages;
  before(async () => {
    pages = await startPages({ script: "" });
  });
  after(() => pages.close());

  test("a page of another origin sends and reads the protocol's headers", options, async () => {
    await request(node.url, "PUT", "page", { ...plain, "stream-ttl": "60" }, "a");
    const page = await pages.open();
    const seen = await page.evaluate(async (url) => {
      const producer = { "producer-id": "page", "producer-epoch": "0", "producer-seq": "0" };
      const appended = await fetch(url, {
        method: "POST",
        headers: { "content-type": "text/plain", ...producer },
        body: "b",
      });
      const responses = [
        appended,
        await fetch(`${url}?offset=-1&live=long-poll`),
        await fetch(url, { method: "HEAD" }),
      ];
      return responses.map(({ headers }) => [...headers.keys()].filter((name) => /^(stream|producer)-/.test(name)));
    }, `${node.url}/v1/stream/page`);
    assert.deepEqual(seen, [
      ["producer-epoch", "producer-seq", "stream-next-offset"],
      ["stream-cursor", "stream-next-offset", "stream-up-to-date"],
      ["stream-next-offset", "stream-ttl"],
    ]);
  });

  test("a stream of markup is downloaded, so it runs no script and reaches no other origin", options, async (t) => {
    let connections = 0;
    const other = createServer().on("connection", (socket) => {
      connections++;
      socket.destroy();
    });
    await once(other.listen(0, "127.0.0.1"), "listening");
    t.after(() => void other.close());
    const url = `http://127.0.0.1:${(other.address() as AddressInfo).port}`;
    const html = `<html xmlns="http://www.w3.org/1999/xhtml"><link rel="preconnect" href="${url}"/><img src="${url}"/></html>`;
    const page = await pages.open();
    for (const [name, type, query] of [
      ["html", "text/html", ""],
      ["svg", "image/svg+xml", "?offset=-1&live=long-poll"],
    ] as const) {
      await request(node.url, "PUT", name, { "content-type": type }, html);
      const address = `${node.url}/v1/stream/${name}${query}`;
      await assert.rejects(page.goto(address), /Download is starting|ERR_ABORTED/);
      assert.match((await fetch(address)).headers.get("content-security-policy") ?? "", /^sandbox; default-src 'none'/);
    }
    assert.equal(connections, 0);
  });
});
