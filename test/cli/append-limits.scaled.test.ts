/** `tailrace append` with streams and nodes that accept only small batches, and with files that are not lines. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { describe, test } from "node:test";
import { runCli } from "../support/cli.ts";
import { longTest } from "../support/long.ts";
import { startNode } from "../support/node-process.ts";
import { restartingNode, temporaryFolder } from "./support.ts";

const folder = temporaryFolder();
const node = restartingNode(path.join(folder, "data"));
const timeout = 120_000;

function linesOf(count: number): string {
  return Array.from({ length: count }, (_, i) => `{"id":${i},"text":"${"x".repeat(i % 90)}"}\n`).join("");
}

async function run(args: readonly string[], input = "", url = node.url()): Promise<string> {
  const file = path.join(folder, "input");
  fs.writeFileSync(file, input);
  const { code, stdout, stderr } = await runCli(url, args[0] === "append" ? [...args, file] : args);
  assert.deepEqual([code, stderr], [0, ""]);
  return stdout.toString();
}

const limit = (stream: string, bytes: number) =>
  node
    .client()
    .streams.updateStream({ name: stream, settings: { batchMaxBytes: BigInt(bytes), recordMaxBytes: 1000n } });

describe("a stream with a low batch_max_bytes", () => {
  test("gets every line once and in order", { timeout }, async () => {
    await run(["streams", "create", "plain"]);
    await limit("plain", 4096);
    const input = `${linesOf(20_000)}no newline`;
    const receipt = JSON.parse(await run(["append", "plain", "--expected-offset", "0", "--json"], input));
    assert.equal(Number(receipt.records), 20_001);
    assert.ok((await run(["read", "plain"])) === input);
  });

  longTest("a producer resumes its growing input, while the limit falls and rises", { timeout }, async () => {
    const whole = linesOf(30_000);
    const append = ["append", "growing", "--producer", "p", "--key-field", "id", "--quiet"];
    const steps = [
      [1 << 20, 0.2],
      [4096, 0.4],
      [4096, 0.4],
      [2048, 0.5],
      [1 << 20, 0.8],
      [8192, 1],
    ] as const;
    await run(["streams", "create", "growing"]);
    for (const [bytes, share] of steps) {
      await limit("growing", bytes);
      const input = whole.slice(0, Math.floor(whole.length * share));
      await run(append, input);
      assert.ok((await run(["read", "growing"])) === input, `with ${share} of the input`);
    }
  });

  test("a producer resumes after an earlier run that ended with a full batch", { timeout }, async () => {
    const append = ["append", "full", "--producer", "p", "--quiet"];
    await run(append, "a\n".repeat(20_000));
    await limit("full", 2048);
    for (const count of [3000, 6000]) await run(append, "a\n".repeat(20_000) + linesOf(count));
    assert.ok((await run(["read", "full"])) === "a\n".repeat(20_000) + linesOf(6000));
  });

  test("a line over the limit is named, and the lines before it are stored", { timeout }, async () => {
    await run(["streams", "create", "long"]);
    await limit("long", 4096);
    const before = linesOf(700);
    const { code, stderr } = await runCli(
      node.url(),
      ["append", "long"],
      Buffer.from(`${before}${"y".repeat(9000)}\nz\n`),
    );
    assert.equal(code, 1);
    assert.match(stderr, /line 701 exceeds the maximum record size/);
    assert.ok((await run(["read", "long"])) === before);
  });
});

test("a node's low limits for batches and requests are followed, too", { timeout }, async () => {
  const sizes = ["--request-max-bytes", "64KiB", "--batch-max-bytes", "32KiB", "--record-max-bytes", "1KiB"];
  const small = await startNode({ data: path.join(folder, "small"), args: [...sizes, "--batch-max-records", "100"] });
  await run(["append", "a", "--producer", "p"], linesOf(10_000), small.url);
  assert.ok((await run(["read", "a"], "", small.url)) === linesOf(10_000));
  await small.end("SIGKILL");
});

describe("a file that is not one JSON value per line", () => {
  const values = [{ id: 1 }, { id: 2 }];
  const cases = [
    ["an indented array", JSON.stringify(values, null, 2), /is a JSON array/],
    [
      "an array with a mark and CRLF",
      `\ufeff${JSON.stringify(values, null, "\t").replaceAll("\n", "\r\n")}`,
      /is a JSON array/,
    ],
    ["an array with an element per line", '[{"id":1},\n {"id":2}]\n', /is a JSON array/],
    ["indented objects", values.map((value) => JSON.stringify(value, null, 2)).join("\n"), /is indented JSON/],
    ["CR line ends", '{"id":1}\r{"id":2}\r', /end with CR/],
  ] as const;
  for (const [number, [name, text, cause]] of cases.entries()) {
    test(`${name}: rejected if JSON lines are expected, otherwise stored with a warning`, { timeout }, async () => {
      const stream = `shape${number}`;
      const rejected = await runCli(node.url(), ["append", stream, "--key-field", "id"], Buffer.from(text));
      assert.equal(rejected.code, 1);
      assert.match(rejected.stderr, cause);
      const url = `${node.url()}/v1/streams/${stream}`;
      const headers = { "content-type": "application/x-ndjson" };
      const posted = await fetch(`${url}/records`, { method: "POST", headers, body: Buffer.from(text) });
      assert.equal(posted.status, 400);
      assert.match(await posted.text(), cause);
      assert.equal((await fetch(url)).status, 404);

      const warned = await runCli(node.url(), ["append", stream], Buffer.from(text));
      assert.equal(warned.code, 0);
      assert.match(warned.stderr, cause);
      assert.equal(await run(["read", stream]), text);
    });
  }

  test("ordinary lines that begin with a bracket get no warning", { timeout }, async () => {
    for (const text of ["[1,2]\n[3]\n", '[{"a":1}]\n[{"a":2}]\n', "[info] up\r\n[warn] down\r\n", "10%\r20%\ndone\n"]) {
      await run(["append", "ordinary"], text);
    }
  });
});
