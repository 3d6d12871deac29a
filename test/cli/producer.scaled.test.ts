/** `tailrace append --producer` against real nodes: the input is stored exactly once, whichever process is killed. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import { present } from "../../src/base/assert.ts";
import { runCli, startCli } from "../support/cli.ts";
import { isLong, longTest, variantsOf } from "../support/long.ts";
import { type NodeProcess, startNode } from "../support/node-process.ts";
import { chooseSeed, seeded } from "../support/seeded.ts";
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
function file(name: string, bytes: string | Uint8Array): string {
  const full = path.join(folder, name);
  fs.writeFileSync(full, bytes);
  return full;
}

/** Runs `tailrace ARGS`, and returns its output as text. */
async function run(args: readonly string[], input?: Uint8Array, server = url()) {
  const { code, stdout, stderr } = await runCli(server, args, input);
  return { code, stdout: stdout.toString(), stderr };
}

/** The stream as `tailrace read` prints it. */
async function content(stream: string, server = url()): Promise<Buffer> {
  const { code, stdout, stderr } = await runCli(server, ["read", stream]);
  assert.equal(code, 0, stderr);
  return stdout;
}

/** The number of records in the stream; 0 if it doesn't exist. */
async function recordsOf(stream: string, server = url()): Promise<number> {
  const { status, json } = await fetch(`${server}/tailrace.v1.StreamService/GetStream`, {
    method: "POST",
    headers: { "content-type": "application/json" },
    body: JSON.stringify({ name: stream }),
  }).then(async (answer) => ({ status: answer.status, json: await answer.json() }));
  return status === 200 ? Number(json.stream.highWatermark ?? 0) : 0;
}

/** Distinct lines of many lengths, with any bytes except newlines. */
function linesOf(seed: number, count: number): Buffer {
  const random = seeded(seed, 1 << 16);
  const lines = Array.from({ length: count }, (_, line) => {
    const bytes = Buffer.from(random.bytes(random.between(0, 300))).map((byte) => (byte === 0x0a ? 0 : byte));
    return Buffer.concat([Buffer.from(`${line} `), bytes, Buffer.from("\n")]);
  });
  return Buffer.concat(lines);
}

const linesIn = (bytes: Buffer) => bytes.filter((byte) => byte === 0x0a).length;
/** An upper bound on a batch's size: the size limit plus the longest line. */
const batchMostBytes = (256 << 10) + 400;

describe("the same input again", () => {
  test("stores nothing twice, and reports the existing records", { timeout }, async () => {
    const input = file("whole", linesOf(1, 5_000));
    const args = ["append", "again/whole", input, "--producer", "import-1"];
    const first = await run(args);
    assert.match(first.stdout, /^appended 5,000 records to again\/whole: offsets 0 to 4,999, /);
    const before = JSON.parse((await run(["streams", "describe", "again/whole", "--json"])).stdout);
    assert.deepEqual(await run(args), {
      code: 0,
      stdout: "appended 0 records to again/whole, 5,000 were there already\n",
      stderr: "",
    });
    const { stdout } = await run([...args, "--json"]);
    const { records, recordsBefore, startOffset, nextOffset, digest, index } = JSON.parse(stdout);
    assert.deepEqual(
      { records, recordsBefore, startOffset, nextOffset, digest, nextIndex: index + 1 },
      {
        records: 0,
        recordsBefore: 5000,
        startOffset: undefined,
        nextOffset: 5000,
        digest: before.digest,
        nextIndex: before.nextIndex,
      },
    );
    assert.deepEqual(await content("again/whole"), fs.readFileSync(input));
  });

  test("the first run's summary as JSON has both counts", { timeout }, async () => {
    const { stdout } = await run(["append", "again/json", "--producer", "p", "--json"], Buffer.from("a\nb\n"));
    const { records, recordsBefore, startOffset, nextOffset } = JSON.parse(stdout);
    assert.deepEqual([records, recordsBefore, startOffset, nextOffset], [2, 0, 0, 2]);
  });

  test("several files are one input, and standard input is the same as a file", { timeout }, async () => {
    const [one, two] = [linesOf(2, 3_000), Buffer.concat([linesOf(3, 3_000), Buffer.from("unfinished")])];
    const args = ["append", "again/files", "--producer", "0f1e2d3c-4b5a-6978-8796-a5b4c3d2e1f0"];
    assert.equal((await run([...args, file("one", one), file("two", two)])).code, 0);
    const again = await run(args, Buffer.concat([one, two]));
    assert.equal(again.stdout, "appended 0 records to again/files, 6,001 were there already\n");
  });

  test("the same bytes from a different producer are stored again", { timeout }, async () => {
    for (const id of ["p", "q"]) await run(["append", "again/other", "--producer", id], Buffer.from("a\n"));
    assert.equal((await content("again/other")).toString(), "a\na\n");
  });
});

describe("kill -9 of the client", () => {
  test("several times at any moment: a complete run then leaves each line stored once, in order", {
    timeout,
  }, async () => {
    const seed = chooseSeed("kill -9 of the client");
    const random = seeded(seed, 1 << 10);
    const bytes = linesOf(seed, 16_000);
    const args = ["append", "killed", "--producer", `run of seed ${seed}`];
    for (let kill = 0; kill < 5; kill++) {
      const prefix = bytes.subarray(0, random.between(0, bytes.length));
      // All batches of this part but the last one get stored.
      const target = random.between(0, linesIn(prefix.subarray(0, Math.max(0, prefix.length - batchMostBytes))));
      const client = startCli(url(), args);
      // Its input stays open, so the client keeps running.
      void client.write(prefix);
      await until(async () => (await recordsOf("killed")) >= target);
      client.kill("SIGKILL");
      assert.equal((await client.ended).code, null);
    }
    const input = file("killed", bytes);
    const { code, stdout, stderr } = await run([...args, input]);
    assert.equal(code, 0, stderr);
    console.log(stdout.trim());
    assert.ok((await content("killed")).equals(bytes), `seed ${seed}: stored once, in order, byte for byte`);
    const again = await run([...args, input]);
    assert.equal(again.stdout, "appended 0 records to killed, 16,000 were there already\n");
    const { stdout: described } = await run(["streams", "describe", "killed", "--json"]);
    assert.equal(JSON.parse(described).records, 16_000);
  });
});

describe("the server", () => {
  /** Starts a node at the address of `server`. */
  async function startAt(data: string, server: string): Promise<NodeProcess> {
    return await startNode({ data, args: ["--listen", new URL(server).host] });
  }

  test("is killed and restarted twice midway: the client resumes by itself", { timeout }, async () => {
    const seed = chooseSeed("kill -9 of the server");
    const random = seeded(seed, 1 << 10);
    const data = path.join(folder, "mortal");
    let victim = await startNode({ data });
    const server = victim.url;
    const bytes = linesOf(seed, 30_000);
    const client = startCli(server, ["append", "s", "--producer", "p", "--retries", "30"]);
    let written = 0;
    const writeTo = async (end: number) => {
      for (; written < end; written += 100_000) await client.write(bytes.subarray(written, written + 100_000));
    };
    for (const [share, low, high] of [
      [0.3, 0, 0.2],
      // More than was written before the first kill.
      [0.7, 0.4, 0.6],
    ] as const) {
      const writing = writeTo(Math.floor(bytes.length * share));
      const target = random.between(1 + 30_000 * low, 30_000 * high);
      await until(async () => (await recordsOf("s", server)) >= target);
      await victim.end("SIGKILL");
      victim = await startAt(data, server);
      await writing;
    }
    await writeTo(bytes.length);
    client.closeInput();
    const { code, stdout, stderr } = await client.ended;
    try {
      assert.equal(code, 0, stderr);
      assert.match(stdout.toString(), /^appended 30,000 records to s: offsets 0 to 29,999, /);
      // Only one reconnection if the second kill came before any response after the first.
      assert.match(stderr, /^(tailrace: .* Connecting again\.\ntailrace: connected again\n){1,2}$/);
      assert.ok((await content("s", server)).equals(bytes), `seed ${seed}: stored once, in order, byte for byte`);
    } finally {
      await victim.end("SIGTERM");
    }
  });

  test("is gone for good: after its retries the client says how to resume, and a later run does so", {
    timeout,
  }, async () => {
    const data = path.join(folder, "gone");
    const victim = await startNode({ data });
    const bytes = linesOf(4, 20_000);
    const args = ["append", "s", "--producer", "p", "--retries", "2"];
    const client = startCli(victim.url, args);
    void client.write(bytes);
    await until(async () => (await recordsOf("s", victim.url)) > 0);
    // The node no longer responds, so all further input is in flight when it dies.
    process.kill(victim.pid, "SIGSTOP");
    await client.write(bytes);
    await victim.end("SIGKILL");
    client.closeInput();
    const { code, stdout, stderr } = await client.ended;
    assert.deepEqual([code, stdout.length], [5, 0]);
    assert.match(
      stderr,
      /Connecting again\.\ntailrace: lost the connection to the node \(.*\)\. [\d,]+ records were appended(, .*)?\. It is not known whether the next [\d,]+ records were appended, from standard input, line \d+ on\. Run the same command again: it appends only what is missing\.\n$/,
    );
    const again = await startNode({ data });
    try {
      const input = Buffer.concat([bytes, bytes]);
      const { code, stderr } = await run([...args, "--quiet"], input, again.url);
      assert.deepEqual([code, stderr], [0, ""]);
      assert.ok((await content("s", again.url)).equals(input));
    } finally {
      await again.end("SIGTERM");
    }
  });

  longTest("is gone, and SIGTERM ends the client while it reconnects", { timeout }, async () => {
    const victim = await startNode({ data: path.join(folder, "stopped") });
    const client = startCli(victim.url, ["append", "s", "--producer", "p", "--retries", "1000"]);
    await client.write(linesOf(4, 4_000));
    await until(async () => (await recordsOf("s", victim.url)) > 0);
    await victim.end("SIGKILL");
    await until(() => client.stderr().includes("Connecting again"));
    client.kill("SIGTERM");
    const { code, stdout, stderr } = await client.ended;
    assert.deepEqual([code, stdout.length], [143, 0]);
    assert.match(
      stderr,
      /\ntailrace: stopped while waiting for the node\. .*Run the same command again: it appends only what is missing\.\n$/,
    );
  });

  test("is unreachable from the start: the client says so at once", { timeout }, async () => {
    const { code, stderr } = await run(["append", "s", "--producer", "p"], Buffer.from("a\n"), "http://127.0.0.1:1");
    assert.equal(code, 3);
    assert.match(stderr, /^tailrace: cannot connect to a node: .*\n$/);
  });
});

describe("an input that has grown", () => {
  const begin = linesOf(5, 3_000);
  const small = Buffer.from("a\nb\n");
  const unfinished = Buffer.from("a\nb");
  /** The input of each run. */
  const inputs: Record<string, readonly Buffer[]> = {
    "by whole lines, again and again": ["", "c\n", "c\n", "c\nd\ne\n", "c\nd\ne\nf\n"].map(grownFrom(small)),
    "by several batches, after full batches": [
      begin,
      Buffer.concat([begin, begin]),
      Buffer.concat([begin, begin, begin]),
    ],
    "after a last line without a newline": ["", "\nc\n", "\nc\nd"].map(grownFrom(unfinished)),
    "within its last line": ["", "b", "bb\nc\n", "bb\nc\nd\n"].map(grownFrom(unfinished)),
    "by a newline alone": ["", "\n", "\n", "\nc\n", "\nc\nd"].map(grownFrom(unfinished)),
    "from nothing": ["", "a\n", "a\nb\n"].map(grownFrom(Buffer.alloc(0))),
  };
  for (const [number, [name, runs]] of Object.entries(inputs).entries()) {
    if (!isLong && number % 3 !== 0) continue;
    test(`${name}: each run appends what is new`, { timeout }, async () => {
      const stream = `grown/${number}`;
      for (const [run_, bytes] of runs.entries()) {
        const args = ["append", stream, "--producer", "p"];
        const fromFile = run_ % 2 === 0;
        const { code, stderr } = fromFile ? await run([...args, file("grown.log", bytes)]) : await run(args, bytes);
        assert.deepEqual([code, stderr], [0, ""], `run ${run_}`);
        if (bytes.length > 0) assert.deepEqual(await content(stream), bytes, `run ${run_}`);
      }
    });
  }

  longTest("counts the existing records, and reports the offsets of new lines", { timeout }, async () => {
    const args = ["append", "grown/told", "--producer", "p"];
    await run([...args, file("told.log", "a\nb\n")]);
    await run([...args, file("told.log", "a\nb\nc\n")]);
    const third = await run([...args, file("told.log", "a\nb\nc\nd\n")]);
    assert.match(third.stdout, /^appended 1 record to grown\/told, 3 were there already: offset 3/);
    const { stderr } = await run([...args, file("told.log", `a\nb\nc\nd\n${"x".repeat(2 << 20)}\n`)]);
    assert.match(stderr, /told\.log, line 5 exceeds/);
  });

  longTest("in the last of several files", { timeout }, async () => {
    const args = ["append", "grown/files", "--producer", "p"];
    const rotated = file("f.log.1", "a\nb");
    await run([...args, rotated, file("f.log", "c\n")]);
    assert.equal((await run([...args, rotated, file("f.log", "c\nd\n")])).code, 0);
    assert.equal((await content("grown/files")).toString(), "a\nb\nc\nd\n");
  });

  test("is rejected if its last lines were trimmed", { timeout }, async () => {
    const args = ["append", "grown/trimmed", "--producer", "p"];
    const lines = (count: number) => Buffer.from("x\n".repeat(count));
    // The second batch is full, but begins where the first one ended.
    for (const count of [5, 10_005]) assert.equal((await run(args, lines(count))).code, 0);
    await run(["streams", "trim", "grown/trimmed", "10005"]);
    assert.deepEqual(await run(args, lines(30_005)), {
      code: 1,
      stdout: "",
      stderr:
        "tailrace: Cannot tell which lines of the input are new: the stream no longer has the last lines that this producer " +
        "appended. Nothing was appended. To append new lines, put them into a file of their own, and append it with another " +
        "--producer.\n",
    });
    assert.equal(await recordsOf("grown/trimmed"), 10_005);
  });

  longTest("after the previous run was killed", { timeout }, async () => {
    const args = ["append", "grown/killed", "--producer", "p"];
    await run(args, small);
    const client = startCli(url(), args);
    void client.write(Buffer.concat([small, begin]));
    await until(async () => (await recordsOf("grown/killed")) > 2);
    client.kill("SIGKILL");
    await client.ended;
    const bytes = Buffer.concat([small, begin, begin]);
    assert.equal((await run(args, bytes)).code, 0);
    assert.ok((await content("grown/killed")).equals(bytes));
  });
});

/** Returns a function that appends text to `begin`. */
function grownFrom(begin: Buffer): (more: string) => Buffer {
  return (more) => Buffer.concat([begin, Buffer.from(more)]);
}

describe("another input of the same producer", () => {
  const begin = linesOf(5, 3_000);
  const otherwise = [
    { name: "whose last line differs", bytes: Buffer.concat([begin.subarray(0, -9), Buffer.from("otherwise\n")]) },
    { name: "that is shorter", bytes: begin.subarray(0, 1000) },
    { name: "that is empty, like a rotated file,", bytes: Buffer.alloc(0) },
    { name: "with all new lines, like a rotated file,", bytes: linesOf(6, 3_000) },
  ];
  for (const [number, { name, bytes }] of variantsOf(otherwise).entries()) {
    test(`one ${name} is rejected, and nothing of it is appended`, { timeout }, async () => {
      const args = ["append", `other/${number}`, "--producer", "p"];
      assert.equal((await run([...args, file("begin", begin)])).code, 0);
      const { code, stdout, stderr } = await run([...args, file("other", bytes)]);
      assert.deepEqual([code, stdout], [1, ""]);
      assert.match(
        stderr,
        /^tailrace: The input does not continue what this producer appended: (.*other, line \d+ differs from the record in the stream\. Earlier lines may differ too, .*|it ends before .*)\. Nothing was appended\. If the file was rotated, .*\n$/,
      );
      assert.ok((await content(`other/${number}`)).equals(begin));
    });
  }

  longTest("with two changes: the message doesn't claim that the line it names is the first", { timeout }, async () => {
    const args = ["append", "other/twice", "--producer", "p"];
    const lines = Array.from({ length: 10_005 }, () => "a\n");
    assert.equal((await run(args, Buffer.from(lines.join("")))).code, 0);
    const { stderr } = await run(args, Buffer.from(lines.with(2, "b\n").with(10_002, "b\n").join("")));
    assert.match(
      stderr,
      /line 10003 differs .*\. Earlier lines may differ too, because only the last batch is compared\./,
    );
  });

  test("with a higher epoch is appended, and fences off the lower one", { timeout }, async () => {
    const args = ["append", "other/epoch", "--producer", "nightly"];
    await run(args, Buffer.from("first\n"));
    const second = [...args, "--epoch", "1"];
    assert.match((await run(second, Buffer.from("second\n"))).stdout, /^appended 1 record to .*: offset 1, /);
    const again = await run(second, Buffer.from("second\n"));
    assert.equal(again.stdout, "appended 0 records to other/epoch, 1 was there already\n");
    const { code, stderr } = await run(args, Buffer.from("first\n"));
    assert.deepEqual(
      { code, stderr },
      {
        code: 1,
        stderr:
          `tailrace: Cannot append to stream "other/epoch" in epoch 0: the producer is already in epoch 1. Stop if another ` +
          "writer has taken over. Otherwise, to resume the producer's latest input, give --epoch 1.\n",
      },
    );
    assert.equal((await content("other/epoch")).toString(), "first\nsecond\n");
  });
});

describe("an input that is cut short", () => {
  test("Ctrl-C appends the lines that were read, and a second run appends the rest", { timeout }, async () => {
    const bytes = linesOf(6, 4_000);
    const args = ["append", "short/stopped", "--producer", "p"];
    const client = startCli(url(), args);
    await client.write(bytes);
    await until(async () => (await recordsOf("short/stopped")) > 0);
    client.kill("SIGINT");
    const { code, stdout, stderr } = await client.ended;
    assert.deepEqual(
      [code, stderr],
      [130, "tailrace: stopped before the end of the input. Run the same command again to append the rest.\n"],
    );
    const [, count = ""] = /^appended ([\d,]+) records /.exec(stdout.toString()) ?? [];
    const whole = Buffer.concat([bytes, bytes]);
    const again = await run(args, whole);
    assert.match(again.stdout, new RegExp(`^appended [\\d,]+ records to short/stopped, ${count} were there already: `));
    assert.ok((await content("short/stopped")).equals(whole));
  });

  longTest("the lines before an overlong line are appended, and the rest once it is split", { timeout }, async () => {
    const args = ["append", "short/long", "--producer", "p"];
    const { code, stderr } = await run(args, Buffer.from(`a\nb\n${"x".repeat(2 << 20)}\nc\n`));
    assert.equal(code, 1);
    assert.match(
      stderr,
      /^tailrace: standard input, line 3 exceeds .* 2 records were appended, the last one at offset 1\.\n$/,
    );
    assert.equal((await run(args, Buffer.from("a\nb\nx\nc\n"))).code, 0);
    assert.equal((await content("short/long")).toString(), "a\nb\nx\nc\n");
  });
});

describe("conditions", () => {
  test("--expected-offset: each batch follows the one before it, and a rerun doesn't conflict", {
    timeout,
  }, async () => {
    const bytes = linesOf(7, 5_000);
    await run(["append", "expected"], Buffer.from("a\nb\n"));
    const args = ["append", "expected", file("expected", bytes), "--expected-offset", "2"];
    const withProducer = [...args, "--producer", "p"];
    assert.match((await run(withProducer)).stdout, /^appended 5,000 records to expected: offsets 2 to 5,001, /);
    assert.equal((await run(withProducer)).stdout, "appended 0 records to expected, 5,000 were there already\n");
    assert.deepEqual(await run(args), {
      code: 1,
      stdout: "",
      stderr:
        'tailrace: Cannot append to stream "expected" at offset 2: the next offset is 5002. See what was appended with ' +
        '"tailrace read expected", then append only the missing lines with --expected-offset 5002 (and a new --producer, if you use one). Nothing was appended.\n',
    });
    assert.equal(await recordsOf("expected"), 5_002);
  });

  longTest(
    "--expected-offset 0: an input can grow, and is rejected if the stream does not know the producer",
    {
      timeout,
    },
    async () => {
      const append = (producer: string, text: string) =>
        run(["append", "expected/0", "--expected-offset", "0", "--producer", producer], Buffer.from(text));
      for (const text of ["a\n", "a\nb\nc", "a\nb\nc\nd\n"]) assert.equal((await append("p", text)).code, 0);
      const { code, stderr } = await append("forgotten", "a\nb\nc\nd\n");
      assert.equal(code, 1);
      assert.match(stderr, /at offset 0: the next offset is 4\. .* Nothing was appended\.\n$/);
      assert.equal((await content("expected/0")).toString(), "a\nb\nc\nd\n");
    },
  );

  test("a fence lets one writer through, until another takes over or it is cleared", { timeout }, async () => {
    const append = (text: string, ...more: string[]) => run(["append", "fenced", ...more], Buffer.from(`${text}\n`));
    await append("before");
    const fenced = await run(["streams", "fence", "fenced", "writer-1"]);
    assert.match(fenced.stdout, /^fenced fenced \(id \d+\): from offset 1 on\n$/);
    assert.match((await run(["streams", "describe", "fenced"])).stdout, /^fence +"writer-1"$/m);
    assert.equal(JSON.parse((await run(["streams", "describe", "fenced", "--json"])).stdout).fence, "writer-1");
    const without = await append("none");
    assert.deepEqual([without.code, without.stdout], [1, ""]);
    assert.match(
      without.stderr,
      /^tailrace: Cannot append to stream "fenced": a fence token is in force, and the append has none\. Stop if .* give it with --fence\. Nothing was appended\.\n$/,
    );
    assert.equal((await append("first", "--fence", "writer-1")).code, 0);
    const producer = ["--producer", "p"];
    assert.equal((await append("produced", "--fence", "writer-1", ...producer)).code, 0);
    assert.equal((await run(["streams", "fence", "fenced", "writer-2", "--json"])).code, 0);
    assert.match((await append("late", "--fence", "writer-1")).stderr, /another fence token is in force/);
    // Lines that were appended before the takeover still count as duplicates, and are not rejected.
    assert.match(
      (await append("produced", "--fence", "writer-1", ...producer)).stdout,
      /^appended 0 .* 1 was there already\n$/,
    );
    assert.equal((await append("second", "--fence", "writer-2")).code, 0);
    assert.match((await run(["streams", "fence", "fenced", "--clear"])).stdout, /^cleared the fence of fenced /);
    assert.match((await run(["streams", "describe", "fenced"])).stdout, /^fence +none$/m);
    assert.match(
      (await append("late", "--fence", "writer-2")).stderr,
      /no fence token is in force\. Leave out --fence, /,
    );
    assert.equal((await append("after")).code, 0);
    assert.equal((await content("fenced")).toString(), "before\nfirst\nproduced\nsecond\nafter\n");
  });

  test("a fence on a missing stream", { timeout }, async () => {
    assert.equal((await run(["streams", "fence", "not/there", "w"])).code, 4);
  });
});
