/** `tailrace append` against a real node: its inputs, its output, and how it fails. */
import assert from "node:assert/strict";
import { spawn, spawnSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import { present } from "../../src/base/assert.ts";
import { type CliRun, runCli, startCli } from "../support/cli.ts";
import { variantsOf } from "../support/long.ts";
import { cliCommand, type NodeProcess, startNode } from "../support/node-process.ts";
import { unless } from "../support/skip.ts";
import { until } from "../support/until.ts";
import { temporaryFolder } from "./support.ts";

const timeout = 120_000;
const folder = temporaryFolder();
let node: NodeProcess | undefined;
const url = () => present(node, "the node has started").url;

before(
  async () => {
    node = await startNode({ data: path.join(folder, "data") });
  },
  { timeout },
);
after(async () => {
  await node?.end("SIGTERM");
});

/** Writes a file with these bytes. */
function file(name: string, bytes: string | Buffer): string {
  const full = path.join(folder, name);
  fs.writeFileSync(full, bytes);
  return full;
}

/** The stream as `tailrace read` prints it. */
async function content(stream: string, server = url()): Promise<string> {
  const { code, stdout, stderr } = await runCli(server, ["read", stream]);
  assert.equal(code, 0, stderr);
  return stdout.toString();
}

describe("the final report", () => {
  test("a summary with offsets, size, time and rate", { timeout }, async () => {
    const first = await runCli(url(), ["append", "said/summary", file("three", "a\nb\nc\n")]);
    assert.deepEqual([first.code, first.stderr], [0, ""]);
    assert.match(first.stdout.toString(), /^appended 3 records to said\/summary: offsets 0 to 2, 6 B\n$/);
    const second = await runCli(url(), ["append", "said/summary"], Buffer.from("d\n"));
    assert.match(second.stdout.toString(), /^appended 1 record to said\/summary: offset 3, 2 B\n$/);
  });

  test("empty input is not an error", { timeout }, async () => {
    const { code, stdout } = await runCli(url(), ["append", "said/nothing"], Buffer.alloc(0));
    assert.deepEqual([code, stdout.toString()], [0, "appended 0 records to said/nothing\n"]);
  });

  test("--quiet prints nothing", { timeout }, async () => {
    const { code, stdout, stderr } = await runCli(url(), ["append", "said/quiet", "-q"], Buffer.from("a\n"));
    assert.deepEqual([code, stdout.length, stderr], [0, 0, ""]);
  });

  test("--json is a receipt, and the node has the same digest", { timeout }, async () => {
    const { stdout } = await runCli(url(), ["append", "said/json", "--json"], Buffer.from("a\nb\n"));
    const { seconds, digest, streamId, ...receipt } = JSON.parse(stdout.toString());
    assert.deepEqual(receipt, { stream: "said/json", records: 2, bytes: 4, startOffset: 0, nextOffset: 2, index: 2 });
    const described = await runCli(url(), ["streams", "describe", "said/json", "--json"]);
    const stream = JSON.parse(described.stdout.toString());
    assert.deepEqual([stream.id, stream.digest, stream.nextIndex], [streamId, digest, 3]);
    assert.ok(seconds >= 0);
  });
});

const hasPty = spawnSync("script", ["-qec", "true", "/dev/null"], { stdio: "ignore" }).status === 0;

describe("on a terminal", { ...unless(hasPty, "script can't create a pseudo-terminal here") }, () => {
  /** The terminal output of `tailrace append` with input from `source`. */
  function shown(source: string, ...args: string[]): string {
    const words = [...cliCommand, "append", ...args, "--server", url()].map((word) => `'${word}'`).join(" ");
    return spawnSync("script", ["-qec", `${source} ${words}`, "/dev/null"], { encoding: "utf8" }).stdout;
  }

  test("a bar shows the progress and the rate", { timeout }, () => {
    const big = file("shown", `${"x".repeat(99)}\n`.repeat(50_000));
    const output = shown("", "shown/bar", big);
    assert.match(output, /=+-* \d+% {2}[\d.]+ [kM]?B {2}[\d.]+ [kM]?B\/s/);
    assert.match(output, /appended 50,000 records to shown\/bar: /);
    assert.doesNotMatch(shown("", "shown/bar", big, "--quiet"), /B\/s/);
  });

  test("counts are shown instead if the size is unknown", { timeout }, () => {
    const big = file("shown", `${"x".repeat(99)}\n`.repeat(50_000));
    assert.match(shown(`cat '${big}' |`, "shown/figures"), /[\d.]+ [kM]B {2}[\d,]+ records {2}[\d.]+ [kM]?B\/s/);
  });
});

describe("inputs", () => {
  test("files and standard input are appended in order", { timeout }, async () => {
    const args = ["append", "input/order", file("one", "1\n2\n"), "-", file("two", "5\n")];
    assert.equal((await runCli(url(), args, Buffer.from("3\n4\n"))).code, 0);
    assert.equal(await content("input/order"), "1\n2\n3\n4\n5\n");
  });

  test("a file starts on a new line if the previous file had no final newline", { timeout }, async () => {
    assert.equal((await runCli(url(), ["append", "input/cut", file("cut", "a\nb"), file("more", "c\nd")])).code, 0);
    assert.equal(await content("input/cut"), "a\nb\nc\nd");
  });

  test("standard input that is a file is read from its current position", { timeout }, async () => {
    const input = fs.openSync(file("redirected", "read by another\na\nb\n"), "r");
    fs.readSync(input, Buffer.alloc(16));
    const [command, ...rest] = cliCommand;
    const args = [...rest, "append", "input/redirected", "--server", url()];
    const child = spawn(command, args, { stdio: [input, "ignore", "inherit"] });
    assert.equal(await new Promise((resolve) => child.once("exit", resolve)), 0);
    fs.closeSync(input);
    assert.equal(await content("input/redirected"), "a\nb\n");
  });

  const missing = [
    { name: "a file that is not there", path: "/no/such/file", why: "there is no such file. Check the name." },
    { name: "a folder", path: folder, why: "it is a folder. Name the files in it." },
  ];
  for (const { name, path, why } of missing) {
    test(`${name} is reported before anything is appended`, { timeout }, async () => {
      const { code, stderr } = await runCli(url(), ["append", "input/missing", file("good", "a\n"), path]);
      assert.deepEqual({ code, stderr }, { code: 1, stderr: `tailrace: cannot read ${path}: ${why}\n` });
      assert.equal((await runCli(url(), ["read", "input/missing"])).code, 4);
    });
  }

  test("a line that is too long is named, and the lines before it are appended", { timeout }, async () => {
    const long = file("long", `a\nb\n${"x".repeat(1 << 20)}\nc\n`);
    const { code, stderr } = await runCli(url(), ["append", "input/long", long]);
    assert.equal(code, 1);
    assert.equal(
      stderr,
      `tailrace: ${long}, line 3 exceeds the maximum record size (record_max_bytes is 1048576). Split the line, then ` +
        "append the input from this line on. 2 records were appended, the last one at offset 1.\n",
    );
    assert.equal(await content("input/long"), "a\nb\n");
  });

  test("bytes stay as they are, and UTF-16 and UTF-32 text is rejected", { timeout }, async () => {
    const bytes = Buffer.from("\ufeffa\r\nb\rc\n\u0000\xff\n\r\n", "latin1");
    const marked = Buffer.concat([Buffer.from("\ufeff"), bytes, Buffer.from([0xff, 0xfe, 0x0a, 0xff])]);
    assert.equal((await runCli(url(), ["append", "input/bytes", file("bytes", marked)])).code, 0);
    assert.equal(await content("input/bytes"), marked.toString());
    const utf16 = Buffer.from("\ufeffone\r\ntwo\r\n", "utf16le");
    const utf32 = Buffer.from(
      Uint32Array.from("\ufeffone\r\ntwo 😀\r\n", (character) => character.codePointAt(0) ?? 0).buffer,
    );
    for (const [encoding, text] of [
      ["UTF-16", utf16],
      ["UTF-16", Buffer.from(utf16).swap16()],
      ["UTF-32", utf32],
      ["UTF-32", Buffer.from(utf32).swap32()],
    ] as const) {
      const { code, stderr } = await runCli(url(), ["append", "input/utf16"], text);
      assert.equal(code, 1);
      const why = `tailrace: cannot split standard input into lines: it is ${encoding} text. Convert it first: iconv -f ${encoding} `;
      assert.ok(stderr.startsWith(why), stderr);
    }
    const other = Buffer.from([0xff, 0xfe, 0, 0, 1, 2, 3, 4, 0x0a]);
    assert.equal((await runCli(url(), ["append", "input/other"], other)).code, 0);
    assert.equal((await runCli(url(), ["read", "input/utf16"])).code, 4);
  });

  test("20 MB come back as the same bytes, and the rate is reported", { timeout }, async () => {
    const line = (number: number) => `${number} ${"x".repeat(number % 190)}\n`;
    const bytes = Buffer.from(Array.from({ length: 200_000 }, (_, number) => line(number)).join(""));
    const { code, stdout, stderr } = await runCli(url(), ["append", "input/big", file("big", bytes)]);
    assert.equal(code, 0, stderr);
    assert.match(stdout.toString(), /^appended 200,000 records .* in \d+\.\d\d s, [\d.]+ [kM]B\/s\n$/);
    console.log(stdout.toString().trim());
    const read = await runCli(url(), ["read", "input/big"]);
    assert.ok(read.stdout.equals(bytes), "the same bytes");
  });
});

describe("a line from a slow input", () => {
  test("is appended at once, while the input stays open", { timeout }, async () => {
    const writer = startCli(url(), ["append", "trickle"]);
    const reader = await follower("trickle", writer);
    const delaysMs: number[] = [];
    for (const line of ["second\n", "third\n"]) {
      const bytes = reader.stdoutBytes();
      const begin = performance.now();
      await writer.write(Buffer.from(line));
      await until(() => reader.stdoutBytes() === bytes + line.length);
      delaysMs.push(performance.now() - begin);
    }
    // A stall may delay one of them.
    assert.ok(Math.min(...delaysMs) < 2_000, `${delaysMs} ms`);
    writer.closeInput();
    assert.equal((await writer.ended).code, 0);
    reader.kill("SIGINT");
    assert.equal((await reader.ended).stdout.toString(), "first\nsecond\nthird\n");
  });
});

/** Appends a first line, and returns a follower that has seen it. */
async function follower(stream: string, writer: CliRun): Promise<CliRun> {
  await writer.write(Buffer.from("first\n"));
  await until(async () => (await runCli(url(), ["read", stream])).code === 0);
  const reader = startCli(url(), ["read", stream, "--follow"]);
  await until(() => reader.stdoutBytes() > 0);
  return reader;
}

describe("rejections", () => {
  const cases = [
    {
      name: "a bad name",
      stream: "a//b",
      code: 1,
      says: /^tailrace: Invalid stream: "a\/\/b" has an empty path segment\. Use .*\n$/,
    },
    { name: "the name of a system stream", stream: "_meta", code: 1, says: /^tailrace: .*_meta.*\n$/ },
  ];
  for (const { name, stream, code, says } of cases) {
    test(name, { timeout }, async () => {
      for (const input of ["a\n", ""]) {
        const result = await runCli(url(), ["append", stream], Buffer.from(input));
        assert.equal(result.code, code);
        assert.match(result.stderr, says);
      }
    });
  }

  test("a missing stream, on a node that does not create it", { timeout }, async () => {
    const strict = await startNode({ data: path.join(folder, "strict"), args: ["--create-on-append", "off"] });
    try {
      const { code, stderr } = await runCli(strict.url, ["append", "no/such"], Buffer.from("a\nb\n"));
      assert.equal(code, 4);
      assert.match(stderr, /^tailrace: .*"no\/such".* Nothing was appended\.\n$/);
    } finally {
      await strict.end("SIGTERM");
    }
  });

  test("a limit of the node", { timeout }, async () => {
    const small = await startNode({ data: path.join(folder, "small"), args: ["--record-max-bytes", "100"] });
    try {
      const { code, stderr } = await runCli(small.url, ["append", "s"], Buffer.from(`${"x".repeat(200)}\n`));
      assert.equal(code, 1);
      assert.match(
        stderr,
        /^tailrace: standard input, line 1 exceeds .*record_max_bytes is 100.* Nothing was appended\.\n$/,
      );
    } finally {
      await small.end("SIGTERM");
    }
  });
});

describe("interrupted", () => {
  test("SIGINT stops the reading; whole lines that were read are durable", { timeout }, async () => {
    const writer = startCli(url(), ["append", "stopped"]);
    const reader = await follower("stopped", writer);
    await writer.write(Buffer.from("second\nunfinished"));
    await until(() => reader.stdoutBytes() === "first\nsecond\n".length);
    writer.kill("SIGINT");
    const { code, stdout } = await writer.ended;
    assert.equal(code, 130);
    assert.match(stdout.toString(), /^appended 2 records to stopped: offsets 0 to 1, /);
    reader.kill("SIGTERM");
    assert.equal((await reader.ended).code, 143);
    assert.equal(await content("stopped"), "first\nsecond\n");
  });

  test("without retries, a node that is lost while idle is reported at once", { timeout }, async () => {
    const victim = await startNode({ data: path.join(folder, "idle") });
    const writer = startCli(victim.url, ["append", "s", "--retries", "0"]);
    await writer.write(Buffer.from("a\n"));
    await until(async () => (await runCli(victim.url, ["read", "s"])).stdout.length > 0);
    await victim.end("SIGKILL");
    const { code, stderr } = await writer.ended;
    assert.equal(code, 3);
    assert.match(
      stderr,
      /^tailrace: lost the connection to the node \(.*\)\. .* 1 record was appended, the last one at offset 0\.\n$/,
    );
  });

  test("if the node dies midway, the acknowledged records are reported, and are in the stream", {
    timeout,
  }, async () => {
    const data = path.join(folder, "killed");
    const victim = await startNode({ data });
    const writer = startCli(victim.url, ["append", "s", "--retries", "0"]);
    const lines = Buffer.from(`${"x".repeat(99)}\n`.repeat(10_000));
    let [written, hasEnded] = [0, false];
    void writer.ended.then(() => {
      hasEnded = true;
    });
    const writing = (async () => {
      for (; written < 400 && !hasEnded; written++) await Promise.race([writer.write(lines), writer.ended]);
    })();
    await until(() => written > 10);
    await victim.end("SIGKILL");
    const { code, stderr } = await writer.ended;
    await writing;
    assert.equal(code, 5, stderr);
    const pattern =
      /^tailrace: lost the connection to the node \(.*\)\. ([\d,]+) records were appended, the last one at offset (\d+)\. It is not known whether the next ([\d,]+) records were appended, from standard input, line (\d+) on\. Read the stream from offset (\d+) on to see which of them arrived\.\n$/;
    assert.match(stderr, pattern);
    const [, acknowledged = "", last, unknown = "", line, next] = pattern.exec(stderr) ?? [];
    const count = Number(acknowledged.replaceAll(",", ""));
    assert.deepEqual([Number(last), Number(line), Number(next)], [count - 1, count + 1, count]);
    const again = await startNode({ data });
    try {
      const kept = (await content("s", again.url)).length / 100;
      assert.ok(kept >= count && kept <= count + Number(unknown.replaceAll(",", "")), `${kept} kept, said: ${stderr}`);
    } finally {
      await again.end("SIGTERM");
    }
  });
});

for (const args of variantsOf<string[]>([[], ["--producer", "000102030405060708090a0b0c0d0e0f"]])) {
  test(`${args[0] ?? "without a producer"}: a rate limit slows the command down`, { timeout }, async () => {
    const data = path.join(folder, `slow${args.length}`);
    const limited = await startNode({ data, args: ["--client-appends-max-bytes-per-s", "500000"] });
    try {
      const lines = Array.from({ length: 100_000 }, (_, at) => `line ${at}\n`).join("");
      const { code, stderr } = await runCli(limited.url, ["append", "s", ...args, file("lines", lines)]);
      assert.deepEqual([code, stderr], [0, ""]);
      assert.equal(await content("s", limited.url), lines);
    } finally {
      await limited.end("SIGTERM");
    }
  });
}

test("the command fails if a batch can never fit within a limit", { timeout }, async () => {
  const limited = await startNode({ data: path.join(folder, "small"), args: ["--append-queue-max-bytes", "1000"] });
  try {
    assert.equal((await runCli(limited.url, ["append", "s"], Buffer.from("a\n"))).code, 0);
    const { code, stderr } = await runCli(limited.url, ["append", "s"], Buffer.from("a\n".repeat(1000)));
    assert.equal(code, 1);
    assert.match(stderr, /the limit append_queue_max_bytes is 1000\./);
  } finally {
    await limited.end("SIGTERM");
  }
});
