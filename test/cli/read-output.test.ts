/** `tailrace read` with `--until`, `--raw` and `--output`, and through a restart of the node. */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { before, describe, test } from "node:test";
import { runCli, startCli } from "../support/cli.ts";
import { cliCommand } from "../support/node-process.ts";
import { until } from "../support/until.ts";
import { inTerminal, restartingNode, temporaryFolder, withTerminal } from "./support.ts";

const timeout = 180_000;
const folder = temporaryFolder();
const node = restartingNode(path.join(folder, "data"));
const largeLines = Array.from({ length: 12_000 }, (_, at) => `${at}`.padEnd(1_000, "."));
const large = Buffer.from(`${largeLines.join("\n")}\n`);

before(
  async () => {
    for (let at = 0; at < largeLines.length; at += 500) await node.append("large", ...largeLines.slice(at, at + 500));
  },
  { timeout },
);

async function read(...args: string[]) {
  const { code, stdout, stderr } = await runCli(node.url(), ["read", ...args]);
  return { code, stdout: stdout.toString("latin1"), stderr };
}

const printed = (stdout: string) => ({ code: 0, stdout, stderr: "" });
const textOf = (file: string) => fs.readFileSync(file, "utf8");
const sizeOf = (file: string) => fs.statSync(file, { throwIfNoEntry: false })?.size ?? -1;

describe("--until", () => {
  test("stops before an offset or a time", { timeout }, async () => {
    await node.append("range", "0", "1", "2");
    await new Promise((resolve) => setTimeout(resolve, 5));
    await node.append("range", "3");
    const { time } = JSON.parse((await read("range", "--from", "3", "--json")).stdout);
    assert.deepEqual(await read("range", "--from", "1", "--until", "2"), printed("1\n"));
    assert.deepEqual(await read("range", "--until", time), printed("0\n1\n2\n"));
    assert.deepEqual(await read("range", "--until", "99"), printed("0\n1\n2\n3\n"));
  });

  test("ends --follow at an offset, and at a time although nothing is appended", { timeout }, async () => {
    await node.append("followed", "0");
    const run = startCli(node.url(), ["read", "followed", "--follow", "--until", "2"]);
    await until(() => run.stdoutBytes() > 0);
    await node.append("followed", "1");
    assert.equal((await run.ended).stdout.toString(), "0\n1\n");
    const soon = new Date(Date.now() + 2_000);
    assert.deepEqual(await read("followed", "--follow", "--until", soon.toISOString()), printed("0\n1\n"));
    assert.ok(new Date() > soon);
  });

  test("rejects an invalid end", { timeout }, async () => {
    assert.match(
      (await read("range", "--until", "latest")).stderr,
      /--until latest is not a position\. Give an offset/,
    );
    const reversed = await read("range", "--from", "1h", "--until", "2h");
    assert.deepEqual(reversed, {
      code: 2,
      stdout: "",
      stderr: "tailrace: --until 2h is before --from 1h. Swap them.\n",
    });
  });
});

test("--raw prints the values and nothing else", { timeout }, async () => {
  const records = [{ value: Uint8Array.of(0, 0xff, 10) }, {}, { key: Uint8Array.of(1), value: Uint8Array.of(0x1b) }];
  await node.client().log.append({ stream: "binary", records });
  assert.deepEqual(await read("binary", "--raw"), printed("\x00\xff\n\x1b"));
});

test("without --follow, it resumes when the node restarts", { timeout }, async () => {
  const [program, ...args] = cliCommand;
  // Its output is not read yet, so it can't finish.
  const child = spawn(program, [...args, "read", "large", "--server", node.url()]);
  let stderr = "";
  child.stderr.on("data", (text) => {
    stderr += text;
  });
  const ended = new Promise((resolve) => child.once("close", resolve));
  await new Promise((resolve) => child.stdout.once("readable", resolve));
  await node.end("SIGKILL");
  const chunks: Buffer[] = [];
  child.stdout.on("data", (chunk) => chunks.push(chunk)).resume();
  await until(() => stderr !== "");
  await node.start();
  assert.equal(await ended, 0, stderr);
  assert.ok(Buffer.concat(chunks).equals(large));
  assert.match(stderr, /Connecting again\.\ntailrace: connected again, continuing at offset \d+\n$/);
});

describe("--output", () => {
  test("after kills, the same command ends with the exact bytes", { timeout }, async () => {
    const file = path.join(fs.mkdtempSync(path.join(folder, "kills-")), "large.txt");
    for (const bytes of [0, 1, large.length / 3, (2 * large.length) / 3, large.length]) {
      const run = startCli(node.url(), ["read", "large", "--output", file]);
      await until(() => sizeOf(file) >= bytes, run.stderr);
      run.kill("SIGKILL");
      await run.ended;
    }
    assert.deepEqual(await read("large", "--output", file, "--quiet"), printed(""));
    assert.ok(fs.readFileSync(file).equals(large));
    assert.deepEqual(fs.readdirSync(path.dirname(file)).sort(), ["large.txt", "large.txt.tailrace"]);
  });

  test("a rerun keeps the original start and count, completes an unfinished line, and checks a killed run's output", {
    timeout,
  }, async () => {
    const file = path.join(folder, "grown.txt");
    const command = ["grown", "--from", "-2", "--count", "4", "--output", file];
    await runCli(node.url(), ["append", "grown"], Buffer.from("a\nb\nc"));
    assert.equal((await read(...command)).stderr, `tailrace: ${file} has 2 records (3 B)\n`);
    await node.append("grown", "d", "e", "f");
    await node.client().streams.trimStream({ name: "grown", logStart: 3n });
    fs.appendFileSync(file, "\nd");
    assert.equal((await read(...command)).stderr, `tailrace: ${file} has 4 records (8 B), 2 of them from this run\n`);
    assert.equal(textOf(file), "b\nc\nd\ne\n");
  });

  test("a run that can't continue the file fails, and leaves the file unchanged", { timeout }, async () => {
    const file = path.join(folder, "kept.txt");
    const assertRejected = async (content: string, why: RegExp, ...flags: string[]) => {
      fs.writeFileSync(file, content);
      const { code, stderr } = await read("kept", "--output", file, ...flags);
      assert.match(stderr, why);
      assert.deepEqual([code, textOf(file)], [1, content]);
    };
    await node.append("kept", "a");
    await assertRejected("my notes\n", /it exists, but has no progress file .*kept\.txt\.tailrace/);
    fs.rmSync(file);
    await read("kept", "--output", file);
    await assertRejected("a\n", /started with \W+--from earliest\W+ not \W+--from earliest --raw/, "--raw");
    await assertRejected("x\n", /it was changed or replaced/);
    await assertRejected("a\nmy notes\n", /its contents after byte 2 differ from the stream/);
    await node.append("kept", "b", "c");
    await assertRejected("a\nm", /its contents after byte 2 differ from the stream/);
    const checkpoint = textOf(`${file}.tailrace`);
    fs.writeFileSync(`${file}.tailrace`, checkpoint.replace(/"digest":"../, '"digest":"0000'));
    await assertRejected("a\n", /has a different record at offset 0 than before/);
    fs.writeFileSync(`${file}.tailrace`, checkpoint);
    await node.client().streams.trimStream({ name: "kept", logStart: 2n });
    await assertRejected("a\n", /at offset 1: the records below 2 were trimmed/);
    await node.client().streams.deleteStream({ name: "kept" });
    await node.append("kept", "a", "b");
    await assertRejected("a\n", /another stream that was named "kept"/);
    fs.writeFileSync(`${file}.tailrace`, "my notes");
    await assertRejected("", /is not a progress file of tailrace read/);
  });

  test("a second command can't write the same file, and Ctrl-C leaves a checkpoint", { timeout }, async () => {
    const file = path.join(folder, "busy.txt");
    await node.append("busy", "a");
    const run = startCli(node.url(), ["read", "busy", "--follow", "--output", file]);
    await until(() => sizeOf(file) === 2);
    assert.match((await read("busy", "--output", file)).stderr, /another command is writing it/);
    await node.append("busy", "b");
    await until(() => sizeOf(file) === 4);
    run.kill("SIGINT");
    assert.equal((await run.ended).code, 130);
    assert.equal(JSON.parse(textOf(`${file}.tailrace`)).nextOffset, 2);
  });

  test("a terminal shows its progress", { timeout, ...withTerminal() }, async () => {
    const file = path.join(folder, "shown.txt");
    const run = inTerminal([...cliCommand, "read", "large", "--output", file, "--server", node.url()]);
    assert.equal(await run.ended, 0);
    assert.match(run.screen(), /100% {2}12\.0 MB .*has 12,000 records/s);
  });
});
