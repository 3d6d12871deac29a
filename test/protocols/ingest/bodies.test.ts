/** How the body of an append becomes records, as curl sees it: directly and behind nginx, over HTTP/1.1 and HTTP/2. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { after, describe, test } from "node:test";
import { setTimeout as pause } from "node:timers/promises";
import { gzipSync } from "node:zlib";
import { runCli } from "../../support/cli.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { hasNginx, startNginx } from "../../support/nginx.ts";
import { startNode } from "../../support/node-process.ts";
import { unless } from "../../support/skip.ts";
import { until } from "../../support/until.ts";
import {
  batchesOf,
  hasCurl,
  httpVersions,
  linesOf,
  ndjson,
  numbers,
  post,
  startCurl,
  valuesOf,
} from "./support/curl.ts";

const options = { timeout: 120_000, ...unless(hasCurl, "curl with HTTP/2 is not installed") };
const folder = temporaryFolder();
const limits = ["--batch-max-records", "100", "--record-max-bytes", "1000", "--batch-max-bytes", "20000"];
const node = await startNode({ data: path.join(folder, "data"), args: [...limits, "--request-max-bytes", "100000"] });
const proxies = hasNginx
  ? { "HTTP/1.1": await startNginx(node.url), "HTTP/2": await startNginx(node.url, "HTTP/2") }
  : {};
after(() => Promise.all([node.end("SIGKILL"), ...Object.values(proxies).map((nginx) => nginx.close())]));

const at = (stream: string, query = "") => `${node.url}/v1/streams/${stream}/records?${query}`;
const values = (stream: string) => valuesOf(node.url, stream);
const hasRecords = (stream: string, count: number) => until(async () => (await values(stream)).length === count);
const latin1 = (text: string) => Buffer.from(text, "latin1");

for (const version of ["HTTP/1.1", "HTTP/2"] as const) {
  for (const isProxied of [false, true]) {
    const possible = { ...options, ...(isProxied ? unless(hasNginx, "nginx is not installed") : {}) };
    describe(isProxied ? `${version} behind nginx` : version, possible, () => {
      const flag = httpVersions[version];
      const prefix = `${version}/${isProxied}`;
      const nginx = isProxied ? proxies[version] : undefined;
      const url = (name: string, query = "") =>
        at(`${prefix}/${name}`, query).replace(node.url, nginx?.url ?? node.url);

      test("curl -T stores each line of a file byte for byte", options, async () => {
        const lines = ["\xef\xbb\xbfbom", "", "crlf\r", "nul\0\r<b>", "\xff\xfe\xc3", "9007199254740993", "no newline"];
        const file = path.join(folder, "hostile.log");
        fs.writeFileSync(file, latin1(lines.join("\n")));
        const expecting = ["-H", "expect: 100-continue", "--expect100-timeout", "1000"];
        const { status, ...receipt } = await startCurl([flag, ...expecting, "-T", file, url("put")]).end();
        assert.equal(status, 200);
        const fields = ["streamId", "startOffset", "nextOffset", "index", "appendTime", "digest", "duplicate"];
        assert.deepEqual(Object.keys(receipt), [...fields, "closed"]);
        assert.deepEqual(await batchesOf(node.url, `${prefix}/put`), [lines.map((value) => ({ value }))]);
      });

      test("an array is one record, and with split=array each element keeps its bytes", options, async () => {
        const elements = [
          '{"n": 9007199254740993,\n "s": "],\\"\\u0000<b>\xff"}',
          "1.10e400",
          "[[],{}]",
          '"\\\\"',
          "null",
        ];
        const array = `\xef\xbb\xbf [ ${elements.join(" ,\r\n\t")} ]\n`;
        for (const query of ["", "split=array"]) {
          await post(url("array", query), latin1(array), flag, "-H", "content-type: application/json");
        }
        assert.deepEqual(await values(`${prefix}/array`), [array, ...elements]);
      });

      test(
        "a body that exceeds the request limits is stored in order, and the response has its offset range",
        options,
        async () => {
          const lines = numbers(1500).map((number) => number.padEnd(Number(number) > 1000 ? 400 : 10, "."));
          const plain = await post(url("long"), linesOf(lines), flag, ...ndjson);
          const { status, startOffset, nextOffset, recordCount, batchCount } = plain;
          assert.deepEqual(
            [status, startOffset, nextOffset, recordCount, batchCount],
            [200, "0", "1500", "1500", "21"],
          );
          const gzip = [flag, "-T", "-", "-H", "content-encoding: gzip"];
          const chunked = await startCurl([...gzip, url("long", "split=array")]).end(gzipSync(`[${lines}]`));
          assert.deepEqual([chunked.startOffset, chunked.nextOffset, chunked.recordCount], ["1500", "3000", "1500"]);
          assert.deepEqual(await values(`${prefix}/long`), [...lines, ...lines]);
        },
      );

      test("keys and times come from fields, and lines that lack them are stored anyway", options, async () => {
        const records = [
          {
            value: '{"u":{"id":9007199254740993},"t":1767225600123456789}',
            key: "9007199254740993",
            time: "2026-01-01T00:00:00.123456789Z",
          },
          {
            value: '{"u.id":"a\\n\\u0000<b>","t":"1969-12-31T23:00:00-00:30"}',
            key: "a\n\0<b>",
            time: "1969-12-31T23:30:00Z",
          },
          { value: '{"u":{"id":"\xff"},"t":"yesterday"}', key: "\xff" },
          { value: "not JSON" },
        ];
        const body = latin1(linesOf(records.map(({ value }) => value)));
        const answer = await post(url("fields", "key_field=u.id&time_field=t"), body, flag, ...ndjson);
        assert.deepEqual([answer.status, answer.withoutKey, answer.withoutTime], [200, "1", "2"]);
        assert.deepEqual(await batchesOf(node.url, `${prefix}/fields`), [records]);
      });

      test("an error says which part of the body is stored, and the rest can follow", options, async () => {
        const lines = numbers(250);
        const body = `\n${linesOf(lines)}`;
        const { status, message, detail } = await post(url("failed"), `${body}${"x".repeat(1001)}\n`, flag, ...ndjson);
        const stored = await values(`${prefix}/failed`);
        const bodyBytes = 1 + linesOf(stored).length;
        assert.deepEqual(stored, lines.slice(0, 200));
        assert.deepEqual([status, detail?.fate], [413, "FATE_UNKNOWN"]);
        assert.deepEqual(detail?.appended, {
          recordCount: "200",
          bodyBytes: String(bodyBytes),
          startOffset: "0",
          nextOffset: "200",
          uncertainCount: "0",
        });
        assert.match(
          message ?? "",
          /^Cannot accept line 252 .* Records stored: 200, from the first 693 bytes .* not stored$/,
        );
        await post(url("failed", "expected_offset=200"), body.slice(bodyBytes), flag, ...ndjson);
        assert.deepEqual(await values(`${prefix}/failed`), lines);
      });

      if (isProxied) return;

      test(
        "a live body is stored while it is open, and the response counts only its own records",
        options,
        async () => {
          const curl = startCurl([flag, "-T", "-", url("live")]);
          await curl.write("one\ntw");
          await hasRecords(`${prefix}/live`, 1);
          await post(url("live"), "other", ...ndjson);
          await curl.write("o\n");
          await hasRecords(`${prefix}/live`, 3);
          const { startOffset, nextOffset, recordCount } = await curl.end("three");
          assert.deepEqual([startOffset, nextOffset, recordCount], ["0", "4", "3"]);
          assert.deepEqual(await values(`${prefix}/live`), ["one", "other", "two", "three"]);
        },
      );

      test("a slow POST of NDJSON that fits into a batch stays one batch", options, async () => {
        const curl = startCurl([flag, "-X", "POST", "-T", "-", "-H", "expect:", ...ndjson, url("slow")]);
        await curl.write("one\n");
        await pause(500);
        assert.equal((await curl.end("two\n")).recordCount, undefined);
        assert.deepEqual(await batchesOf(node.url, `${prefix}/slow`), [[{ value: "one" }, { value: "two" }]]);
      });
    });
  }
}

test("a PUT with a content type is one record, and split=lines works with any type", options, async () => {
  await post(at("types", "key_field=a"), '{"a":\n1}', "-X", "PUT", "-H", "content-type: application/json");
  await post(at("types", "split=lines"), "a=1&b\r\n\n");
  await post(at("types", "split=lines"), "a\r\n\nb", ...ndjson);
  const expected = [{ value: '{"a":\n1}', key: "1" }, ...["a=1&b\r", "", "a", "b"].map((value) => ({ value }))];
  assert.deepEqual((await batchesOf(node.url, "types")).flat(), expected);
});

test("a rejected body that fits into a batch stores nothing, and the error says why", options, async () => {
  const cases: [string, string | Buffer, RegExp, ...string[]][] = [
    ["split=words", "a", /"words" is not a known value/],
    ["split=lines&key_field=", "a", /key_field: it is empty/],
    ["split=lines", "", /holds no record/],
    ["split=lines", Buffer.from("\ufeffa\nb\n", "utf16le"), /UTF-16/],
    ["split=lines", "a", /a form/, "-H", "content-type: multipart/form-data"],
    ["split=lines", `a\n${"x".repeat(1001)}`, /line 2 .* record_max_bytes/],
    ["split=lines", gzipSync("a\nb\n").subarray(0, -1), /not valid gzip/, "-H", "content-encoding: gzip"],
    ["split=array", "[]", /holds no record/],
    ["split=array", '{"a":1}', /doesn't begin with \[/],
    ["split=array", '[1,"2]', /without a closing \]/],
    ["split=array", "[1,2,]", /an element is missing at byte 5/],
    ["split=array", "[1,2}]", /closes nothing/],
    ["split=array", "[1][2]", /data after its closing \]/],
  ];
  for (const [query, body, why, ...args] of cases) {
    const { message, detail } = await post(at("rejected", query), body, ...args);
    assert.match(message ?? "", why);
    assert.deepEqual([detail?.fate, detail?.appended], ["FATE_NOTHING_WRITTEN", undefined], message);
  }
  assert.deepEqual(await values("rejected"), []);
});

test(
  "a body with a producer is stored as one batch or rejected, so it uses only one sequence number",
  options,
  async () => {
    const url = at("producer", `producer_id=${"1".repeat(32)}&producer_sequence=0`);
    const tooLong = await post(url, linesOf(numbers(101)), ...ndjson);
    assert.deepEqual([tooLong.status, tooLong.detail?.fate], [413, "FATE_NOTHING_WRITTEN"]);
    for (const duplicate of [false, true]) {
      const curl = startCurl(["-T", "-", url]);
      await curl.write("one\n");
      await pause(300);
      assert.equal((await curl.end("two\n")).duplicate, duplicate);
    }
    assert.deepEqual(await values("producer"), ["one", "two"]);
  },
);

test("with expected_offset no other writer gets between the batches", options, async () => {
  assert.equal((await post(at("dense", "expected_offset=0"), linesOf(numbers(250)), ...ndjson)).nextOffset, "250");
  const curl = startCurl(["-T", "-", at("dense", "expected_offset=250")]);
  await curl.write("mine\n");
  await hasRecords("dense", 251);
  await post(at("dense"), "other", ...ndjson);
  const { detail } = await curl.end("late\n");
  assert.deepEqual([detail?.reason, detail?.appended?.["recordCount"]], ["REASON_OFFSET_TAKEN", "1"]);
  assert.deepEqual((await values("dense")).slice(250), ["mine", "other"]);
});

test("the rest of a body doesn't go to a new stream of the same name", options, async () => {
  const curl = startCurl(["-T", "-", at("replaced")]);
  await curl.write("old\n");
  await hasRecords("replaced", 1);
  const headers = { "content-type": "application/json" };
  const deletion = { method: "POST", headers, body: '{"name":"replaced"}' };
  assert.equal((await fetch(`${node.url}/tailrace.v1.StreamService/DeleteStream`, deletion)).status, 200);
  assert.equal((await curl.end("new\n")).status, 404);
  assert.deepEqual(await values("replaced"), []);
});

test("batches respect a stream's own batch_max_bytes", options, async () => {
  const created = await runCli(node.url, ["streams", "create", "narrow", "--batch-max-bytes", "2000"]);
  assert.equal(created.code, 0, created.stderr);
  const lines = numbers(150).map((number) => number.padEnd(96, "."));
  const { recordCount, batchCount } = await post(at("narrow"), linesOf(lines), ...ndjson);
  assert.deepEqual([recordCount, batchCount], ["150", "8"]);
  assert.deepEqual(await values("narrow"), lines);
});

test("a node that stops ends a live body, and says what is stored", options, async () => {
  const curl = startCurl(["--http1.1", "-T", ".", at("stopped")]);
  await curl.write("one\n");
  await hasRecords("stopped", 1);
  const ended = node.end("SIGTERM");
  assert.equal(await ended, 0);
  const { status, detail } = await curl.end();
  assert.deepEqual([status, detail?.appended?.["recordCount"]], [503, "1"]);
});
