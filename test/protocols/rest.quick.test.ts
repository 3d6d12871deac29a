/** The REST interface, as curl and fetch see it. */
import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import { gunzipSync } from "node:zlib";
import { until } from "../support/until.ts";
import { rawRequest } from "./support/raw-call.ts";
import { type RealNode, startRealNode } from "./support/real-node.ts";

let node: RealNode;
before(async () => {
  node = await startRealNode({ recordMaxBytes: 1000, requestMaxBytes: 10_000, batchMaxRecords: 100 });
});
after(() => node.close());

interface ErrorBody {
  readonly code: string;
  readonly message: string;
  readonly detail: { reason?: string; field?: string; todo: string; requestId: string; limit?: { name: string } };
}

const text = { "content-type": "text/plain" };
const post = (stream: string, body: string | Uint8Array, headers: Record<string, string> = text) =>
  fetch(`${node.url}/v1/streams/${stream}/records`, {
    method: "POST",
    headers,
    body: new Uint8Array(Buffer.from(body)),
  });
const get = (stream: string, query = "", accept = "*/*") =>
  fetch(`${node.url}/v1/streams/${stream}/records${query}`, { headers: { accept } });
const lines = async (stream: string, query = "") => (await (await get(stream, query, "text/plain")).text()).split("\n");

describe("REST", () => {
  test("a body is one record, and the response is an AppendResponse in JSON", async () => {
    const response = await post("first", "hello\nworld");
    assert.equal(response.status, 200);
    assert.equal(response.headers.get("content-type"), "application/json");
    const { digest, appendTime, ...rest } = (await response.json()) as Record<string, string>;
    assert.deepEqual(rest, {
      streamId: "2",
      startOffset: "0",
      nextOffset: "1",
      index: "2",
      duplicate: false,
      closed: false,
    });
    assert.equal(Buffer.from(digest ?? "", "base64").length, 32);
    assert.match(appendTime ?? "", /^\d{4}-/);
    const read = (await (await get("first")).json()) as { batches: { records: { value: string }[] }[] };
    assert.equal(Buffer.from(read.batches[0]?.records[0]?.value ?? "", "base64").toString(), "hello\nworld");
  });

  test("a body of any type is one record", async () => {
    const types = [
      ["application/json", '[{"a": 1},\n {"a": 2}]\n'],
      ["application/json; charset=utf-8", '"é"'],
      ["Application/CloudEvents+JSON", "{}"],
      ["application/json", "no JSON"],
      ["text/csv; header=present", "a,b\r\n"],
      ["application/xml", "<a/>"],
      ["application/proto", "protobuf"],
      ["application/protobuf; messageType=x.Y", "protobuf"],
      ["application/grpc", "no call"],
      ["application/connect+json", "no call"],
      ["", "no type"],
    ] as const;
    for (const [type, body] of types) {
      const headers: Record<string, string> = type === "" ? {} : { "content-type": type };
      const response = await post("types", body, headers);
      assert.equal(response.status, 200, `${type}: ${await response.text()}`);
      const read = await get("types", "?from=-1", "application/octet-stream");
      assert.equal(await read.text(), body, type);
    }
    assert.equal((await get("types", "?from=latest")).headers.get("tailrace-next-offset"), String(types.length));
  });

  test("each line of newline-delimited JSON is a record, and all lines are one batch", async () => {
    for (const type of ["application/x-ndjson", "application/jsonl; charset=utf-8"]) {
      const stream = type.slice(12, 17);
      const response = await post(stream, '{"a":1}\r\n\n{"a":2}\n{"a":3}', { "content-type": type });
      const { startOffset, nextOffset } = (await response.json()) as Record<string, string>;
      assert.deepEqual([startOffset, nextOffset], ["0", "3"]);
      assert.deepEqual(await lines(stream), ['{"a":1}', '{"a":2}', '{"a":3}', ""]);
    }
    const utf16 = Buffer.from('\ufeff{"a":1}\n{"a":2}\n', "utf16le");
    const strange = await post("x-ndj", utf16, { "content-type": "application/x-ndjson" });
    assert.deepEqual(
      [strange.status, ((await strange.json()) as ErrorBody).message],
      [400, "Invalid body: it is UTF-16 text"],
    );
    const empty = await post("x-ndj", "\n\n", { "content-type": "application/x-ndjson" });
    assert.deepEqual([empty.status, ((await empty.json()) as ErrorBody).detail.field], [400, "body"]);
  });

  test("any bytes come back unchanged, even an empty value", async () => {
    const bytes = Uint8Array.from({ length: 256 }, (_, at) => at);
    for (const [offset, value] of [bytes, new Uint8Array(0)].entries()) {
      await post("bytes", value, { "content-type": "application/octet-stream" });
      const response = await get("bytes", `?from=${offset}`, "application/octet-stream");
      assert.deepEqual(
        [response.status, response.headers.get("content-type"), response.headers.get("tailrace-next-offset")],
        [200, "application/octet-stream", String(offset + 1)],
      );
      assert.deepEqual(new Uint8Array(await response.arrayBuffer()), value);
    }
    const none = await get("bytes", "?from=latest", "application/octet-stream");
    assert.deepEqual([none.status, (await none.arrayBuffer()).byteLength], [204, 0]);
  });

  test("reads the requested range", async () => {
    for (const value of ["a", "b", "c", "d"]) await post("places", value);
    const cases = [
      ["", ["a", "b", "c", "d", ""]],
      ["?from=earliest", ["a", "b", "c", "d", ""]],
      ["?from=2", ["c", "d", ""]],
      ["?from=-1", ["d", ""]],
      ["?from=-99", ["a", "b", "c", "d", ""]],
      ["?from=latest", [""]],
      ["?from=1&end=3", ["b", "c", ""]],
      ["?max_records=1", ["a", ""]],
      ["?from=1970-01-01T00:00:00Z", ["a", "b", "c", "d", ""]],
      ["?from=2970-01-01T00:00:00Z", [""]],
      ["?from=2970-01-01T00:00:00+02:00", [""]],
      ["?from=1970-01-01T00:00:00%2B02:00", ["a", "b", "c", "d", ""]],
      ["?from=1970-01-01%2000:00-0200", ["a", "b", "c", "d", ""]],
      ["?from=1970-01-01%2000:00:00.123456%2B00", ["a", "b", "c", "d", ""]],
      ["?from=2970-01-01+00:00:00.123456+00", [""]],
    ] as const;
    for (const [query, expected] of cases) assert.deepEqual(await lines("places", query), expected, query);
  });

  test("responds in the format that the client prefers", async () => {
    await post("forms", "x");
    for (const [accept, type] of [
      ["application/json, text/plain, */*", "application/json"],
      ["application/json;q=0.1, text/plain", "text/plain; charset=utf-8"],
      ["application/json; q=0.5, application/octet-stream; q=0.7, text/plain; q=0.6", "application/octet-stream"],
      ["text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8", "application/json"],
      ["Text/Plain;charset=utf-8, */*", "text/plain; charset=utf-8"],
      ["text/plain;q=0, application/json;q=0.1", "application/json"],
      ["image/png", "application/json"],
      ["text/event-stream;q=0.4, application/x-ndjson;q=0.5", "application/x-ndjson"],
    ] as const) {
      assert.equal((await get("forms", "", accept)).headers.get("content-type"), type, accept);
    }
  });

  test("compresses large responses for clients that accept it", async () => {
    const value = "0123456789".repeat(90);
    for (let count = 0; count < 20; count++) await post("packed", value);
    const rows = [
      { query: "", accept: "text/plain", encodings: "gzip, deflate, br", packed: "gzip" },
      { query: "", accept: "application/json", encodings: "br;q=1, GZIP;q=0.5", packed: "gzip" },
      { query: "", accept: "text/plain", encodings: "gzip;q=0, br", packed: undefined },
      { query: "", accept: "text/plain", encodings: "identity", packed: undefined },
      { query: "?max_records=2", accept: "text/plain", encodings: "gzip", packed: undefined },
      { query: "", accept: "application/octet-stream", encodings: "gzip", packed: undefined },
    ];
    for (const { query, accept, encodings, packed } of rows) {
      const path = `/v1/streams/packed/records${query}`;
      const ask = (headers: Record<string, string>) =>
        rawRequest(node.url, { method: "GET", path, headers: { accept, ...headers } });
      const [plain, answer] = [await ask({}), await ask({ "accept-encoding": encodings })];
      assert.equal(answer.headers["content-encoding"], packed, `${accept} ${encodings}`);
      assert.deepEqual(packed === undefined ? answer.body : gunzipSync(answer.body), plain.body);
      assert.ok(packed === undefined || answer.body.length < plain.body.length / 5);
      // A cache must not serve one encoding to all clients.
      assert.equal(answer.headers.vary, plain.headers.vary);
      assert.ok(packed === undefined || /accept-encoding/i.test(String(answer.headers.vary)));
    }
  });

  test("includes fields that are 0, false or empty", async () => {
    const append = { stream: "full", records: [{ value: "" }, { headers: [{ name: "empty", value: "" }] }] };
    const { status } = await fetch(`${node.url}/tailrace.v1.LogService/Append`, {
      method: "POST",
      headers: { "content-type": "application/json" },
      body: JSON.stringify(append),
    });
    assert.equal(status, 200);
    const { batches, streamId, ...rest } = JSON.parse(await (await get("full")).text());
    assert.deepEqual(rest, { nextOffset: "2", logStart: "0", highWatermark: "2", lagMs: 0, closed: false });
    const [{ appendTime, digest, ...batch }] = batches;
    const records = [{ value: "" }, { value: "", headers: [{ name: "empty", value: "" }] }];
    assert.deepEqual(batch, { records, startOffset: "0", recordCount: 2, index: "2", term: "1" });

    const atEnd = JSON.parse(await (await get("full", "?from=latest")).text());
    assert.deepEqual(atEnd, { batches: [], streamId, ...rest });
    const stream = JSON.parse(await (await fetch(`${node.url}/v1/streams/full/settings`)).text());
    assert.deepEqual([stream.logStart, stream.fence], ["0", ""]);
    const { streams } = JSON.parse(await (await fetch(`${node.url}/v1/streams?prefix=full`)).text());
    assert.deepEqual(streams, [stream]);
    const { cluster } = JSON.parse(await (await fetch(`${node.url}/v1/cluster`)).text());
    assert.deepEqual([cluster.leaderless, cluster.leaderlessStreams], ["0", []]);
  });

  test("waits for a record", async () => {
    await post("waits", "old");
    let isAnswered = false;
    const waiting = lines("waits", "?from=latest&wait_ms=30000&max_records=1").finally(() => {
      isAnswered = true;
    });
    // A record that overtakes the read is not new to it.
    await until(async () => {
      await post("waits", "new");
      return isAnswered;
    });
    assert.deepEqual(await waiting, ["new", ""]);
    const begin = performance.now();
    assert.deepEqual(await lines("waits", "?from=latest&wait_ms=200"), [""]);
    assert.ok(performance.now() - begin > 150);
  });

  test("works over HTTP/2", async () => {
    const path = "/v1/streams/over/h2/records";
    const sent = await rawRequest(node.url, { path, headers: text, body: Buffer.from("x") });
    assert.equal(sent.status, 200);
    const read = await rawRequest(node.url, { path, method: "GET", headers: { accept: "text/plain" } });
    assert.equal(read.body.toString(), "x\n");
  });
});

describe("REST: names in paths", () => {
  const same = ["a/b", "a%2Fb", "a%2fb", "%61/b"];
  test("C049: each part is decoded once, and %2F is a slash", async () => {
    await post("a/b", "here");
    for (const name of same) assert.deepEqual(await lines(name), ["here", ""], name);
    await post("a/records/b", "there");
    assert.deepEqual(await lines("a/records/b"), ["there", ""]);
  });

  const bad = [
    "a%252Fb",
    "%2e%2e%2fetc",
    "a%5Cb",
    "a%",
    "a%zz",
    "a%ff",
    "a%00b",
    "a//b",
    "%20",
    "a%2F",
    "a%2F%2Fb",
    "_meta",
  ];
  for (const name of bad)
    test(`C049: ${name} is rejected`, async () => {
      const { status, body } = await rawRequest(node.url, {
        path: `/v1/streams/${name}/records`,
        headers: text,
        body: Buffer.from("x"),
      });
      const problem = JSON.parse(body.toString()) as ErrorBody;
      assert.deepEqual([status, problem.code, problem.detail.field], [400, "invalid_argument", "stream"]);
    });

  for (const path of ["/v1/streams//records", "/v1/streams/", "/v1/streams/a/records/"])
    test(`${path} is not the path of a stream`, async () => {
      const { status } = await rawRequest(node.url, { path, method: "GET" });
      assert.equal(status, 400);
    });
});

describe("REST: errors", () => {
  const rows: { name: string; ask: () => Promise<Response>; status: number; code: string; detail: object }[] = [
    {
      name: "a missing stream",
      ask: () => get("gone"),
      status: 404,
      code: "not_found",
      detail: { reason: "REASON_STREAM_NOT_FOUND" },
    },
    {
      name: "past the end",
      ask: () => get("one", "?from=9"),
      status: 400,
      code: "out_of_range",
      detail: { reason: "REASON_PAST_END" },
    },
    {
      name: "an offset of 2^53 and more",
      ask: () => get("one", "?from=9007199254740993"),
      status: 400,
      code: "invalid_argument",
      detail: { field: "start.offset" },
    },
    {
      name: "a fractional offset",
      ask: () => get("one", "?from=1.5"),
      status: 400,
      code: "invalid_argument",
      detail: { field: "from" },
    },
    {
      name: "an offset in hex",
      ask: () => get("one", "?from=0x10"),
      status: 400,
      code: "invalid_argument",
      detail: { field: "from" },
    },
    {
      name: "no offset",
      ask: () => get("one", "?from="),
      status: 400,
      code: "invalid_argument",
      detail: { field: "from" },
    },
    ...["2026-12-18T15:38:47", "2026-12-18", "2026-12-18%2015:38"].map((from) => ({
      name: `a time without a zone, ${from}`,
      ask: () => get("one", `?from=${from}`),
      status: 400,
      code: "invalid_argument",
      detail: { field: "from", todo: "Add Z for UTC, or an offset such as +02:00" },
    })),
    ...["2026-02-30T00:00:00Z", "2026-02-29T00:00:00Z", "2026-05-01T25:00:00Z", "2026-02-30"].map((from) => ({
      name: `a time that does not exist, ${from}`,
      ask: () => get("one", `?from=${from}`),
      status: 400,
      code: "invalid_argument",
      detail: { field: "from" },
    })),
    {
      name: "a count below 0",
      ask: () => get("one", "?max_records=-1"),
      status: 400,
      code: "invalid_argument",
      detail: { field: "max_records" },
    },
    {
      name: "a count of 2^32",
      ask: () => get("one", "?max_records=4294967296"),
      status: 400,
      code: "invalid_argument",
      detail: { field: "max_records" },
    },
    {
      name: "an unknown parameter",
      ask: () => get("one", "?limit=1"),
      status: 400,
      code: "invalid_argument",
      detail: { field: "limit" },
    },
    {
      name: "too long a wait",
      ask: () => get("one", "?wait_ms=99999"),
      status: 400,
      code: "resource_exhausted",
      detail: { field: "wait_ms" },
    },
    {
      name: "another stream's id",
      ask: () => get("one", "?stream_id=1"),
      status: 404,
      code: "not_found",
      detail: { reason: "REASON_STREAM_REPLACED" },
    },
    {
      name: "a form as a body",
      ask: () => post("one", "a=b", { "content-type": "application/x-www-form-urlencoded" }),
      status: 400,
      code: "invalid_argument",
      detail: { field: "content-type", fate: "FATE_NOTHING_WRITTEN" },
    },
    {
      name: "a record that is too large",
      ask: () => post("one", "x".repeat(1001)),
      status: 413,
      code: "resource_exhausted",
      detail: { field: "body", reason: "REASON_LIMIT" },
    },
    {
      name: "too many lines for one batch of a producer",
      ask: () =>
        fetch(`${node.url}/v1/streams/one/records?split=lines&producer_id=${"1".repeat(32)}&producer_sequence=0`, {
          method: "POST",
          body: "x\n".repeat(101),
        }),
      status: 413,
      code: "resource_exhausted",
      detail: { field: "body", reason: "REASON_LIMIT" },
    },
    {
      name: "a body that is too large",
      ask: () => post("one", "x".repeat(10_001)),
      status: 413,
      code: "resource_exhausted",
      detail: { reason: "REASON_LIMIT", fate: "FATE_NOTHING_WRITTEN" },
    },
  ];
  for (const { name, ask, status, code, detail } of rows)
    test(name, async () => {
      await post("one", "x");
      const response = await ask();
      const problem = (await response.json()) as ErrorBody;
      assert.deepEqual([response.status, problem.code], [status, code], problem.message);
      assert.deepEqual({ ...problem.detail, ...detail }, problem.detail);
      assert.match(problem.detail.todo, /^[A-Z]/);
      assert.equal(response.headers.get("cache-control"), "private, no-store");
    });
});

describe("REST: the list of streams", () => {
  interface Page {
    readonly streams: readonly { readonly name: string; readonly highWatermark: string }[];
    readonly nextPageToken?: string;
  }
  const list = async (query = "") => {
    const response = await fetch(`${node.url}/v1/streams${query}`);
    return { status: response.status, page: (await response.json()) as Page };
  };

  test("comes in pages", async () => {
    const names = Array.from({ length: 5 }, (_, at) => `listed/${at}`);
    for (const name of names) await post(name, "x");
    const found: string[] = [];
    const sizes: number[] = [];
    let token: string | undefined = "";
    while (token !== undefined) {
      const { page } = await list(`?prefix=listed/&page_size=2&page_token=${encodeURIComponent(token)}`);
      found.push(...page.streams.map(({ name }) => name));
      sizes.push(page.streams.length);
      token = page.nextPageToken;
    }
    assert.deepEqual([found, sizes], [names, [2, 2, 1]]);
    const all = await list();
    assert.equal(all.page.streams.find(({ name }) => name === "listed/0")?.highWatermark, "1");
    assert.deepEqual(await list("?prefix=nothing"), { status: 200, page: { streams: [] } });
  });

  test("rejects unknown parameters", async () => {
    for (const query of ["?limit=1", "?page_size=x", "?page_size=2000"]) assert.equal((await list(query)).status, 400);
  });
});

describe("REST: settings", () => {
  const settingsOf = (stream: string, query = "", init: RequestInit = {}) =>
    fetch(`${node.url}/v1/streams/${stream}/settings${query}`, init);
  const patch = (stream: string, body: string, query = "") => settingsOf(stream, query, { method: "PATCH", body });

  test("are returned, and only the given ones are changed", async () => {
    await post("set/records", "x");
    const shown = (await (await settingsOf("set/records")).json()) as { name: string; settings: object };
    const settings = {
      segmentMaxBytes: "67108864",
      segmentMaxAgeS: "604800",
      retentionBytes: "0",
      retentionAgeS: "0",
      recordMaxBytes: "0",
      batchMaxBytes: "0",
      replicationFactor: "0",
      contentType: "",
      idleTtlS: "0",
      writerTimeoutS: "0",
      localRetentionBytes: "0",
      localRetentionAgeS: "0",
    };
    assert.deepEqual([shown.name, shown.settings], ["set/records", settings]);
    const response = await patch("set/records", '{"retentionAgeS": 60, "retention_bytes": "1073741824"}');
    assert.deepEqual([response.status, response.headers.get("cache-control")], [200, "private, no-store"]);
    const changed = (await response.json()) as { settings: object; settingsVersion: string };
    const expected = { ...settings, retentionAgeS: "60", retentionBytes: "1073741824" };
    assert.deepEqual([changed.settings, changed.settingsVersion], [expected, "2"]);
  });

  test("with a stale version are rejected with the current settings", async () => {
    await post("versioned", "x");
    const response = await patch("versioned", '{"retentionAgeS": "60"}', "?expected_version=3");
    const { code, detail } = (await response.json()) as { code: string; detail: Record<string, unknown> };
    assert.deepEqual(
      [response.status, code, detail["reason"], detail["settingsVersion"]],
      [400, "failed_precondition", "REASON_SETTINGS_CHANGED", "1"],
    );
  });

  for (const [body, query, field, status] of [
    ["", "", "body", 400],
    ["[]", "", "body", 400],
    ['{"retentionAge": 60}', "", "body", 400],
    ['{"retentionAgeS": -1}', "", "body", 400],
    ["{}", "", "settings", 400],
    ['{"retentionBytes": 1}', "", "settings.retention_bytes", 400],
    ['{"retentionAgeS": 60}', "?version=1", "version", 400],
    ['{"retentionAgeS": 60}', "?expected_version=x", "expected_version", 400],
  ] as const) {
    test(`${body || "nothing"} with ${query || "no query"} is rejected`, async () => {
      await post("refused", "x");
      const response = await patch("refused", body, query);
      const { detail } = (await response.json()) as ErrorBody;
      assert.deepEqual([response.status, detail.field], [status, field]);
    });
  }

  test("of a missing stream are not found, and records can't be patched", async () => {
    assert.equal((await settingsOf("not/there")).status, 404);
    assert.equal((await patch("not/there", '{"retentionAgeS": 60}')).status, 404);
    const response = await fetch(`${node.url}/v1/streams/refused/records`, { method: "PATCH", body: "{}" });
    assert.equal(response.status, 405);
  });
});

for (const [method, path, status] of [
  ["GET", "/nope", 404],
  ["PATCH", "/v1/streams/s/records", 405],
] as const)
  test(`${method} ${path} is rejected with a detail`, async () => {
    const response = await fetch(node.url + path, { method });
    const { detail } = (await response.json()) as { detail?: { requestId?: string; todo?: string } };
    assert.equal(response.status, status);
    assert.ok(detail?.requestId && detail.todo, JSON.stringify(detail));
  });

describe("caching", () => {
  const immutable = "public, max-age=31536000, immutable";
  const rows: { name: string; query: (id: string) => string; caching: string }[] = [
    {
      name: "a range below the high watermark, of a stream by its id",
      query: (id) => `?from=0&end=2&stream_id=${id}`,
      caching: immutable,
    },
    {
      name: "a part of such a range",
      query: (id) => `?from=0&end=2&max_records=1&stream_id=${id}`,
      caching: immutable,
    },
    {
      name: "a range by the name alone, which a new stream may reuse",
      query: () => "?from=0&end=2",
      caching: "private, no-store",
    },
    {
      name: "a range that is not full yet",
      query: (id) => `?from=0&end=3&stream_id=${id}`,
      caching: "private, no-store",
    },
    { name: "an empty range", query: (id) => `?from=2&end=2&stream_id=${id}`, caching: "private, no-store" },
    { name: "the end", query: (id) => `?from=latest&stream_id=${id}`, caching: "private, no-store" },
    { name: "a range without an end", query: (id) => `?from=0&stream_id=${id}`, caching: "private, no-store" },
    { name: "a range from the log start", query: (id) => `?end=2&stream_id=${id}`, caching: "private, no-store" },
  ];
  let id = "";
  before(async () => {
    await post("cached", "a");
    id = ((await (await post("cached", "b")).json()) as { streamId: string }).streamId;
  });
  for (const { name, query, caching } of rows)
    test(`REST: ${name}`, async () => {
      const response = await get("cached", `${query(id)}&format=json`);
      await response.arrayBuffer();
      assert.deepEqual([response.status, response.headers.get("cache-control")], [200, caching]);
    });

  test("REST: a URL without a format is not cached, because some CDNs ignore Vary", async () => {
    const response = await get("cached", `?from=0&end=2&stream_id=${id}`, "text/plain");
    assert.deepEqual([await response.text(), response.headers.get("cache-control")], ["a\nb\n", "private, no-store"]);
  });

  const varies = async (url: string, headers: Record<string, string>) => {
    const response = await fetch(url, { headers });
    await response.arrayBuffer();
    assert.equal(response.headers.get("cache-control"), immutable);
    return (response.headers.get("vary") ?? "").toLowerCase().split(", ").sort();
  };
  const getRead = (streamId: string) => {
    const message = JSON.stringify({ stream: "cached", start: { offset: "0" }, endOffset: "2", streamId });
    return `/tailrace.v1.LogService/Read?${new URLSearchParams({ connect: "v1", encoding: "json", message })}`;
  };

  test("a response is cached per format, encoding and origin", async () => {
    const records = `/v1/streams/cached/records?from=0&end=2&format=json&stream_id=${id}`;
    for (const headers of [{}, { origin: "http://localhost:5173" }]) {
      assert.deepEqual(await varies(node.url + records, headers), ["accept", "accept-encoding", "origin"]);
      assert.deepEqual(await varies(node.url + getRead(id), headers), ["accept-encoding", "origin"]);
    }
  });

  test("pages of other origins see all of the node's headers, whatever they accept", async () => {
    for (const accept of ["application/json", "text/plain", "application/octet-stream", "*/*"]) {
      const url = `${node.url}/v1/streams/cached/records`;
      const { headers } = await fetch(url, { headers: { accept, origin: "http://localhost:5173" } });
      const exposed = headers.get("access-control-expose-headers")?.toLowerCase().split(",") ?? [];
      const ours = [...headers.keys()].filter((name) => name.startsWith("tailrace-"));
      assert.ok(ours.includes("tailrace-next-offset"));
      assert.deepEqual(
        ours.filter((name) => !exposed.includes(name)),
        [],
        accept,
      );
    }
  });

  const rpc = async (message: object) => {
    const query = new URLSearchParams({ connect: "v1", encoding: "json", message: JSON.stringify(message) });
    const response = await fetch(`${node.url}/tailrace.v1.LogService/Read?${query}`);
    await response.arrayBuffer();
    return [response.status, response.headers.get("cache-control")];
  };
  test("Connect GET follows the same caching rules", async () => {
    const range = { stream: "cached", start: { offset: "0" }, endOffset: "2" };
    assert.deepEqual(await rpc({ ...range, streamId: id }), [200, immutable]);
    assert.deepEqual(await rpc(range), [200, "private, no-store"]);
    assert.deepEqual(await rpc({ stream: "gone" }), [404, "private, no-store"]);
  });

  test("a poll at the end finds new records", async () => {
    const poll = async () => (await get("cached", "?from=2", "text/plain")).text();
    assert.equal(await poll(), "");
    await post("cached", "c");
    assert.equal(await poll(), "c\n");
  });
});
