/** Files with one JSON value per line, as editors and programs save them. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { runCli } from "../../support/cli.ts";
import { type Cluster, startCluster } from "../../support/cluster.ts";

const options = { timeout: 90_000 };
const asJson = ["--content-type", "application/json"];
const untidy = '\uFEFF{"a":1}\r\n\r\n \t\n\uFEFF2\n\n 3\n\n ';
const values = [{ a: 1 }, 2, 3];
let cluster: Cluster;
let url = "";
before(async () => {
  cluster = await startCluster({ nodes: 1, standalone: true });
  url = cluster.node(0).url;
  await fetch(`${url}/v1/defaults?prefix=json/`, { method: "PUT", body: '{"contentType":"application/json"}' });
}, options);
after(() => cluster.close());

async function append(name: string, input: string, ...flags: string[]): Promise<void> {
  const { code, stderr } = await runCli(url, ["append", name, ...flags], Buffer.from(input));
  assert.equal(code, 0, stderr);
}
const stored = async (name: string) => (await fetch(`${url}/v1/stream/${name}?offset=-1`)).json();

test("append skips blank lines and byte order marks, however the stream got its type", options, async () => {
  await append("flag", '{"a":1}\n\n', ...asJson);
  await append("flag", untidy, "--expected-offset", "1");
  await append("flag", "\uFEFF[\n\n4]\n", "--whole");
  await append("json/new", untidy, "--close");
  assert.deepEqual([await stored("flag"), await stored("json/new")], [[{ a: 1 }, ...values, [4]], values]);
});

test("other streams keep every byte", options, async () => {
  await append("bytes", untidy);
  assert.equal((await runCli(url, ["read", "bytes"])).stdout.toString(), untidy);
});

test("a producer resumes an input that grows", options, async () => {
  let input = "";
  for (const more of [untidy, "4", "\n", "\n5", "\r\n6\n\n", "7\n\n".repeat(10_001), "8\n"]) {
    input += more;
    await append("json/grows", input, "--producer", "p");
  }
  assert.deepEqual(await stored("json/grows"), [...values, 4, 5, 6, ...Array(10_001).fill(7), 8]);
});

test("a producer resumes after split batches, and errors count blank lines", options, async () => {
  await fetch(`${url}/v1/streams/json/small`, { method: "PUT", body: '{"batchMaxBytes":2048,"recordMaxBytes":1024}' });
  const input = "1\n\n".repeat(200);
  await append("json/small", input, "--producer", "p");
  const grown = Buffer.from(`${input}2\n\n${"3".repeat(1100)}\n`);
  assert.match((await runCli(url, ["append", "json/small", "--producer", "p"], grown)).stderr, /line 403 exceeds/);
  assert.deepEqual(await stored("json/small"), [...Array(200).fill(1), 2]);
});

test("a REST body may have blank lines and byte order marks", options, async () => {
  const headers = { "content-type": "application/x-ndjson" };
  await fetch(`${url}/v1/streams/json/rest/records`, { method: "POST", body: untidy, headers });
  await fetch(`${url}/v1/streams/json/rest/records?split=lines`, { method: "POST", body: untidy });
  await fetch(`${url}/v1/streams/json/rest/records`, { method: "POST", body: "\uFEFF4\r\n" });
  assert.deepEqual(await stored("json/rest"), [...values, ...values, 4]);
});
