/** The formats of REST reads, and the routes of streams. */
import assert from "node:assert/strict";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import { temporaryFolder } from "../support/data-folder.ts";
import { appendLines, bytesOf, hostileValues, restCall } from "../support/events.ts";
import { startNode } from "../support/node-process.ts";

const node = await startNode({ data: path.join(temporaryFolder(), "data") });
after(() => node.end("SIGKILL"));
const { url } = node;
const get = (target: string, init?: RequestInit) => fetch(`${url}/v1/streams/${target}`, init);

describe("hostile values come back unchanged", () => {
  before(async () => {
    for (const value of hostileValues) await restCall(url, "POST", "hostile/records", value);
  });

  test("as text in JSON and NDJSON", async () => {
    const { records } = await restCall(url, "GET", "hostile/records?values=text");
    assert.deepEqual(records.map(bytesOf), hostileValues);
    const lines = await (await get("hostile/records", { headers: { accept: "application/x-ndjson" } })).text();
    assert.deepEqual(
      lines.split(/[\r\n\u0085\u2028\u2029]/).map((line) => line && JSON.parse(line)),
      [...records, ""],
    );
  });

  test("as Base64", async () => {
    const { records } = await restCall(url, "GET", "hostile/records?values=base64");
    const values = records.map(({ value }: { value: string }) => bytesOf({ valueBase64: value }));
    assert.deepEqual(values, hostileValues);
  });

  test("as JSON with all digits, or else as text or Base64", async () => {
    const lines = (await (await get("hostile/records?format=ndjson&values=json")).text()).split(/[\r\n]/).slice(0, -1);
    const asJson = lines.flatMap((line) => /,"value":(.*)\}$/.exec(line)?.[1] ?? []);
    assert.deepEqual(asJson, ["9007199254740993", '{"n":  18446744073709551617}']);
    for (const [at, line] of lines.entries()) {
      const { value, valueText, valueBase64 } = JSON.parse(line);
      if (value === undefined) assert.deepEqual(bytesOf({ value: valueText, valueBase64 }), hostileValues[at]);
    }
    assert.equal(lines.length, hostileValues.length);
  });

  test("as plain text and bytes, which no browser interprets as HTML", async () => {
    const response = await get("hostile/records?format=text");
    const lines = Buffer.concat(hostileValues.flatMap((value) => [value, Buffer.from("\n")]));
    assert.deepEqual(Buffer.from(await response.arrayBuffer()), lines);
    assert.equal(response.headers.get("x-content-type-options"), "nosniff");
    for (const [at, value] of hostileValues.entries()) {
      assert.deepEqual(
        new Uint8Array(await (await get(`hostile/records?format=bytes&from=${at}`)).arrayBuffer()),
        value,
      );
    }
  });
});

test("a record in JSON has its key, headers and both times", async () => {
  const time = "2001-02-03T04:05:06.000000007Z";
  const headers = [
    { name: 'a"\n', value: btoa("b") },
    { name: "c", value: "/w==" },
  ];
  const response = await fetch(`${url}/tailrace.v1.LogService/Append`, {
    method: "POST",
    headers: { "content-type": "application/json" },
    body: JSON.stringify({
      stream: "full",
      records: [{ key: btoa("1"), value: btoa("2"), time, headers }, { key: "/w==" }],
    }),
  });
  const { appendTime } = JSON.parse(await response.text());
  assert.deepEqual((await restCall(url, "GET", "full/records?values=json")).records, [
    {
      offset: "0",
      time,
      appendTime,
      key: "1",
      value: 2,
      headers: [
        { name: 'a"\n', value: "b" },
        { name: "c", valueBase64: "/w==" },
      ],
    },
    { offset: "1", time: appendTime, keyBase64: "/w==", valueText: "" },
  ]);
});

test("the Link headers page through a range, in every format", async () => {
  await appendLines(url, "linked", "a", "b", "c", "d", "e");
  for (const format of ["json", "ndjson", "text", "bytes"]) {
    const ends: (string | null)[] = [];
    let address: URL | undefined = new URL(
      `${url}/v1/streams/linked/records?from=-4&end=4&max_records=2&format=${format}`,
    );
    while (address !== undefined) {
      const headers: Headers = (await fetch(address)).headers;
      ends.push(headers.get("tailrace-next-offset"));
      const next: string | undefined = /^<(.*)>; rel="next"$/.exec(headers.get("link") ?? "")?.[1];
      address = next === undefined ? undefined : new URL(next, address);
    }
    assert.deepEqual(ends, format === "bytes" ? ["2", "3", "4"] : ["3", "4"], format);
  }
});

test("a response has at most 10,000 records", async () => {
  for (let count = 0; count < 2; count++) await appendLines(url, "tiny", ...Array.from({ length: 6_000 }, () => "x"));
  const { records, nextOffset } = await restCall(url, "GET", "tiny/records?values=text&max_records=11000");
  assert.deepEqual([records.length, nextOffset], [10_000, "10000"]);
});

test("every route reaches streams whose names look like routes, and touches no other", async () => {
  const names = ["records", "settings", "x", "x/records", "x/settings", "x/records/records", "x/records/y", "events"];
  for (const name of names) {
    const itself = name.replace(/\/(records|settings)$/, "%2F$1");
    assert.equal((await restCall(url, "PUT", itself)).name, name);
    await appendLines(url, name, "first", name);
  }
  for (const name of names) {
    const itself = name.replace(/\/(records|settings)$/, "%2F$1");
    await restCall(url, "DELETE", `${name}/records?before=1`);
    assert.equal(await (await get(`${name}/records?format=text`)).text(), `${name}\n`);
    assert.equal((await restCall(url, "PATCH", itself, '{"retentionAgeS":100}')).settingsVersion, "2");
    assert.equal((await restCall(url, "GET", `${name}/settings`)).name, name);
    const { headers } = await get(itself, { method: "HEAD" });
    assert.deepEqual([headers.get("tailrace-first-offset"), headers.get("tailrace-next-offset")], ["1", "2"]);
    await restCall(url, "DELETE", itself);
    assert.equal((await get(itself)).status, 404);
  }
});

test("a mistaken DELETE deletes nothing", async () => {
  const id = await appendLines(url, "safe", "a");
  const targets = [
    "safe/records",
    "safe/settings",
    "safe?before=1",
    "safe/",
    "other/../safe%2F..%2Fsafe",
    "safe?stream_id=1",
  ];
  const statuses = [];
  for (const target of [...targets, "safe/records?before=2", "safe/records?before=1&stream_id=1"]) {
    statuses.push((await get(target, { method: "DELETE" })).status);
  }
  assert.deepEqual(statuses, [400, 405, 400, 400, 400, 404, 400, 404]);
  assert.equal((await get("safe/records?before=0&before=1", { method: "DELETE" })).status, 400);
  assert.equal((await get("safe", { method: "DELETE", headers: { "if-match": '"other"' } })).status, 400);
  const { id: kept, logStart } = await restCall(url, "GET", "safe");
  assert.deepEqual([kept, logStart], [id, "0"]);
});

test("an error is a problem document with the same reason and hint as the RPC", async () => {
  const response = await get("missing/records");
  const { detail, ...problem } = JSON.parse(await response.text());
  const rpc = await fetch(`${url}/tailrace.v1.LogService/Read`, {
    method: "POST",
    headers: { "content-type": "application/json" },
    body: '{"stream":"missing"}',
  });
  const { code, message, details } = JSON.parse(await rpc.text());
  const { reason, todo } = details[0].debug;
  assert.equal(response.headers.get("content-type"), "application/problem+json");
  assert.deepEqual(problem, {
    ...{ type: "urn:tailrace:error:stream_not_found", title: "Stream not found", status: 404 },
    ...{ code, reason, message, hint: todo },
  });
  assert.deepEqual([detail.reason, detail.todo], [reason, todo]);
  for (const [method, target, status] of [
    ["GET", "/nope", 404],
    ["POST", "/metrics", 405],
    ["POST", "/v1/streams/a", 405],
  ] as const) {
    const other = await fetch(url + target, { method });
    const { status: stated } = JSON.parse(await other.text());
    assert.deepEqual(
      [other.status, stated, other.headers.get("content-type")],
      [status, status, "application/problem+json"],
    );
  }
});
