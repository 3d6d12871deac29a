/** `tailrace append` with `--whole`, `--rate`, `--key-field` and `--time-field`, against a real node. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { after, before, test } from "node:test";
import { runCli, startCli } from "../../support/cli.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { type NodeProcess, startNode } from "../../support/node-process.ts";
import { until } from "../../support/until.ts";
import { batchesOf, linesOf, numbers, valuesOf } from "./support/curl.ts";

const options = { timeout: 120_000 };
const folder = temporaryFolder();
let node: NodeProcess;

before(async () => {
  node = await startNode({ data: path.join(folder, "data") });
}, options);
after(() => node.end("SIGKILL"));

/** Writes a file in Latin-1, so that each character is one byte. */
function file(name: string, content: string): string {
  fs.writeFileSync(path.join(folder, name), content, "latin1");
  return path.join(folder, name);
}

const append = (...args: string[]) => runCli(node.url, ["append", ...args]);

async function receiptOf(...args: string[]): Promise<Record<string, number>> {
  const { code, stdout, stderr } = await append(...args, "--json");
  assert.equal(code, 0, stderr);
  return JSON.parse(stdout.toString());
}

test("--whole stores each input as one record, byte for byte", options, async () => {
  const contents = ["\xff\xfea\0\n\0b\0\n\0", "", '{\r\n"id": 7\r\n}\n'];
  const files = contents.map((content, at) => file(`whole${at}`, content));
  const args = ["append", "whole", "--key-field", "id", "--whole", ...files, "-"];
  assert.equal((await runCli(node.url, args, Buffer.from("a\nb"))).code, 0);
  const [utf16, empty, json] = contents;
  const expected = [{ value: utf16 }, { value: empty }, { value: json, key: "7" }, { value: "a\nb" }];
  assert.deepEqual((await batchesOf(node.url, "whole")).flat(), expected);
  const { stdout } = await runCli(node.url, ["read", "whole", "--count", "1"]);
  assert.equal(stdout.toString("latin1"), utf16);
});

test("--whole names a file that is too large, and says what was appended", options, async () => {
  const { code, stderr } = await append("large", "--whole", file("small", "a\n"), file("large", "x\n".repeat(600_000)));
  assert.equal(code, 1);
  assert.match(stderr, /large exceeds the maximum record size .*leave out --whole.* 1 record was appended/s);
  assert.deepEqual(await valuesOf(node.url, "large"), ["a\n"]);
});

test("keys and times come from fields, and lines without them are appended and reported", options, async () => {
  const records = [
    {
      value: '\xef\xbb\xbf{"u":{"id":18446744073709551617},"t":1767225600.5}\r',
      key: "18446744073709551617",
      time: "2026-01-01T00:00:00.500Z",
    },
    { value: "\0not JSON\xff" },
    { value: '{"t":"2026-01-01T01:00:00.000000001+01:00"}', time: "2026-01-01T00:00:00.000000001Z" },
  ];
  const input = file("fields", records.map(({ value }) => value).join("\n"));
  const { code, stderr } = await append("fields", input, "--key-field", "u.id", "--time-field", "t");
  assert.equal(code, 0);
  assert.match(stderr, /^tailrace: 2 records got no key: .* "u.id"\.\ntailrace: 1 record got no time: .* "t"\.\n$/);
  assert.deepEqual((await batchesOf(node.url, "fields")).flat(), records);
});

test(
  "with a producer, fields and a rate, a second run appends only new lines, and the rate doesn't apply to old ones",
  options,
  async () => {
    const lines = numbers(12_000).map((number) => `{"id":${number}}`);
    const args = ["again", path.join(folder, "again"), "--producer", "p", "--key-field", "id"];
    file("again", linesOf(lines.slice(0, -2)));
    await receiptOf(...args);
    file("again", linesOf(lines));
    const { records, withoutKey } = await receiptOf(...args, "--rate", "10");
    assert.deepEqual([records, withoutKey], [2, 0]);
    const expected = lines.map((value, at) => ({ value, key: String(at + 1) }));
    assert.deepEqual((await batchesOf(node.url, "again")).flat(), expected);
  },
);

test("--rate limits records or bytes per second", options, async () => {
  const lines = numbers(21).map((number) => number.padEnd(99));
  const input = file("rate", linesOf(lines));
  const runs = [
    [input, "--rate", "20"],
    [input, "--rate", "2kB/s"],
    ["--whole", input, input, "--rate", "1"],
  ];
  for (const { seconds = 0 } of await Promise.all(runs.map((args, at) => receiptOf(`rate${at}`, ...args)))) {
    assert.ok(seconds >= 0.99, `${seconds} s`);
  }
  for (const stream of ["rate0", "rate1"]) assert.deepEqual(await valuesOf(node.url, stream), lines);
});

test("with --rate each line is sent when it is due, and Ctrl-C doesn't wait for the next one", options, async () => {
  const run = startCli(node.url, ["append", "slow", file("slow", "a\nb\n"), "--rate", "0.001"]);
  await until(async () => (await valuesOf(node.url, "slow")).length > 0);
  run.kill("SIGINT");
  assert.equal((await run.ended).code, 130);
  assert.deepEqual(await valuesOf(node.url, "slow"), ["a"]);
});

test("wrong flags are usage errors", options, async () => {
  for (const flags of [
    ["--rate", "0"],
    ["--rate", "fast"],
    ["--key-field", ""],
    ["--whole", "--producer", "p"],
  ]) {
    const { code, stderr } = await append("usage", ...flags);
    assert.deepEqual([code, stderr.includes(flags[0] ?? "")], [2, true], stderr);
  }
});
