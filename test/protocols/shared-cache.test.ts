/** Reads through a caching nginx, and conditional requests. */
import assert from "node:assert/strict";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import { temporaryFolder } from "../support/data-folder.ts";
import { appendLines, restCall } from "../support/events.ts";
import { hasNginx, type Nginx, runNginx } from "../support/nginx.ts";
import { startNode } from "../support/node-process.ts";
import { unless } from "../support/skip.ts";
import { Credentials, startSecuredNode } from "./support/secured-node.ts";

const timeout = 120_000;
const folder = temporaryFolder();
const node = await startNode({ data: path.join(folder, "data") });
after(() => node.end("SIGKILL"));

/** A cache that keeps every response for an hour, unless the response says otherwise. */
function startCache(upstream: string): Promise<Nginx> {
  return runNginx(
    (port) => `proxy_cache_path ${folder}/cache-${port} keys_zone=all:1m use_temp_path=off;
      server {
        listen 127.0.0.1:${port};
        location / { proxy_pass ${upstream}; proxy_cache all; proxy_cache_valid any 1h; add_header x-cache $upstream_cache_status always; }
      }`,
  );
}

async function read(url: string, target: string, headers: Record<string, string> = {}) {
  const response = await fetch(`${url}/v1/streams/${target}`, { headers: { accept: "text/plain", ...headers } });
  const body = await response.text();
  return {
    status: response.status,
    body,
    cache: response.headers.get("x-cache"),
    tag: response.headers.get("etag") ?? "",
  };
}

test("a complete range has an ETag for each format, and is not sent again", { timeout }, async () => {
  await appendLines(node.url, "tagged", "a", "b");
  const range = "tagged/records?from=0&end=2";
  const { tag } = await read(node.url, range);
  await appendLines(node.url, "tagged", "c");
  for (const named of [tag, tag.slice(2), `"other", ${tag}`, "*"]) {
    assert.deepEqual(await read(node.url, range, { "if-none-match": named }), {
      status: 304,
      body: "",
      cache: null,
      tag,
    });
  }
  const others = ["&format=json", "&format=json&values=text", "&format=ndjson", "&max_records=1"].map(
    (more) => range + more,
  );
  for (const other of [...others, "tagged/records?from=1&end=2", "tagged/records?from=0&end=9", "tagged/records"]) {
    assert.equal((await read(node.url, other, { "if-none-match": tag })).status, 200, other);
  }
  await restCall(node.url, "DELETE", "tagged");
  await appendLines(node.url, "tagged", "a", "b");
  assert.equal((await read(node.url, range, { "if-none-match": tag })).status, 200);
});

test("caches keep a range no longer than the stream's retention", { timeout }, async () => {
  await restCall(node.url, "PUT", "short", '{"retentionAgeS":600}');
  const id = await appendLines(node.url, "short", "a");
  const { headers } = await fetch(`${node.url}/v1/streams/short/records?format=text&from=0&end=1&stream_id=${id}`);
  assert.equal(headers.get("cache-control"), "public, max-age=600, immutable");
});

describe("behind a caching nginx", unless(hasNginx, "nginx is not installed"), () => {
  let nginx: Nginx;
  before(async () => {
    nginx = await startCache(node.url);
  });
  after(() => nginx.close());
  const through = async (target: string, headers?: Record<string, string>) => {
    const { status, body, cache } = await read(nginx.url, target, headers);
    return [cache, status === 200 ? body : status];
  };

  test("a complete range is kept, separately for each format, even after a trim", { timeout }, async () => {
    const range = `kept/records?format=text&from=0&end=2&stream_id=${await appendLines(node.url, "kept", "a", "b")}`;
    assert.deepEqual(await through(range), ["MISS", "a\nb\n"]);
    assert.deepEqual(await through(range.replace("text", "bytes")), ["MISS", "a"]);
    await restCall(node.url, "DELETE", "kept/records?before=1");
    assert.deepEqual(await through(range), ["HIT", "a\nb\n"]);
    const { tag } = await read(nginx.url, range);
    assert.deepEqual(await through(range, { "if-none-match": tag }), ["HIT", 304]);
  });

  test("a stream that was created again is never served from the old one's cache", { timeout }, async () => {
    const range = "again/records?format=text&from=0&end=1";
    const oldId = await appendLines(node.url, "again", "old");
    for (const target of [range, `${range}&stream_id=${oldId}`])
      assert.deepEqual(await through(target), ["MISS", "old\n"]);
    await restCall(node.url, "DELETE", "again");
    const newId = await appendLines(node.url, "again", "new");
    for (const target of [range, `${range}&stream_id=${newId}`])
      assert.deepEqual(await through(target), ["MISS", "new\n"]);
  });

  test("C051: empty responses, the end, errors and events are not kept", { timeout }, async () => {
    const id = await appendLines(node.url, "live", "a");
    const poll = `live/records?format=text&from=1&end=2&wait_ms=50&stream_id=${id}`;
    const rows = [
      [poll, "", "b\n"],
      [`live/records?format=text&from=0&stream_id=${id}`, "a\n", "a\nb\n"],
      [`live/records?format=text&from=0&end=3&stream_id=${id}`, "a\n", "a\nb\n"],
      [`live/records?format=text&from=2&stream_id=${id}`, 400, ""],
    ] as const;
    for (const [target, first] of rows) assert.deepEqual(await through(target), ["MISS", first], target);
    await appendLines(node.url, "live", "b");
    for (const [target, , second] of rows) assert.deepEqual(await through(target), ["MISS", second], target);
    assert.deepEqual(await through(poll), ["HIT", "b\n"]);
    for (const target of ["live", `live/records?follow=true&from=0&end=1&stream_id=${id}`]) {
      assert.deepEqual([(await through(target))[0], (await through(target))[0]], ["MISS", "MISS"], target);
    }
  });

  test("only public streams are cached", { timeout }, async () => {
    const known = await Credentials.create(path.join(folder, "certs"));
    const { headers } = await known.token("alice");
    const own = { subject: "*", allow: ["append", "create", "read"], streams: ["*"] } as const;
    const open = { subject: "anonymous", allow: ["read"], streams: ["news"] } as const;
    const secured = await startSecuredNode(known, { roles: new Map(), rules: [own, open] });
    const cache = await startCache(secured.url);
    const seenByStranger = async (stream: string) => {
      const appended = await fetch(`${cache.url}/v1/streams/${stream}/records`, { method: "POST", headers, body: "a" });
      const text = await appended.text();
      assert.ok(appended.ok, text);
      const range = `${stream}/records?format=text&from=0&end=1&stream_id=${JSON.parse(text).streamId}`;
      assert.equal((await read(cache.url, range, headers)).status, 200);
      const { status, cache: outcome } = await read(cache.url, range);
      return [status, outcome];
    };
    assert.deepEqual(
      [await seenByStranger("news"), await seenByStranger("invoices")],
      [
        [200, "HIT"],
        [401, "MISS"],
      ],
    );
    await cache.close();
    await secured.close();
  });
});
