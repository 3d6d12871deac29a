/** `tailrace top` with a standalone node. test/cluster/status/debugging.test.ts covers clusters. */
import assert from "node:assert/strict";
import * as path from "node:path";
import { test } from "node:test";
import type { View } from "../../src/cluster/diagnosis/view.ts";
import { runCli } from "../support/cli.ts";
import { cliCommand, ServerProcess } from "../support/node-process.ts";
import { Tmux, withTmux } from "../support/tmux.ts";
import { restartingNode, temporaryFolder } from "./support.ts";

const timeout = 180_000;
const folder = temporaryFolder();
const node = restartingNode(path.join(folder, "data"), ["--node-id", "n1"]);
const top = (...args: string[]) => [...cliCommand, "top", "--server", node.url(), "--interval", "200ms", ...args];

function viewsOf(running: ServerProcess): View[] {
  const lines = running.output().split("\n").slice(0, -1);
  return lines.filter((line) => line.startsWith("{")).map((line) => JSON.parse(line));
}

test("the rates add up to what was appended, read and rejected", { timeout }, async () => {
  const running = new ServerProcess(top("--json"));
  await running.until("its first update", () => viewsOf(running)[0]);
  await node.append("rates", ...Array.from({ length: 300 }, () => "x"));
  await node.client().log.read({ stream: "rates", maxRecords: 300 });
  await assert.rejects(node.client().log.read({ stream: "missing" }));
  const count = viewsOf(running).length;
  await running.until("two more updates", () => viewsOf(running)[count + 1]);
  assert.equal(await running.end("SIGINT"), 130);
  const rows = viewsOf(running).map(({ nodes }) => nodes[0]);
  const total = (rate: "appendedRecordsPerS" | "readRecordsPerS" | "failedCallsPerS") => {
    const parts = rows.slice(1).map((row, at) => {
      const elapsedMs = (row?.usage?.uptimeMs ?? 0) - (rows[at]?.usage?.uptimeMs ?? 0);
      return ((row?.rates?.[rate] ?? 0) * elapsedMs) / 1000;
    });
    return Math.round(parts.reduce((sum, part) => sum + part));
  };
  assert.deepEqual([total("appendedRecordsPerS"), total("readRecordsPerS"), total("failedCallsPerS")], [300, 300, 1]);
  assert.ok(rows.some((row) => (row?.rates?.meanAppendMs ?? 0) > 0));
});

test("--once prints one plain update with the consumers that lag, the largest lag first", { timeout }, async () => {
  const { consumers, log } = node.client();
  await node.append("jobs", ..."abcdefghij");
  await consumers.commitCursor({ stream: "jobs", cursor: "late", offset: 3n });
  await consumers.commitCursor({ stream: "jobs", cursor: "done", offset: 10n });
  await consumers.receiveRecords({ stream: "jobs", group: "workers", maxRecords: 1 });
  async function* requests() {
    yield { stream: "piped", records: [{ value: Buffer.from("a") }] };
  }
  for await (const _ of log.appendStream(requests()));
  assert.ok((await node.client().debug.getActivity({})).slowStreams.some(({ stream }) => stream === "piped"));
  const { code, stdout, stderr } = await runCli(node.url(), ["top", "--once", "--interval", "200ms"]);
  const text = stdout.toString();
  assert.deepEqual([code, stderr, text.includes("\u001b")], [0, "", false]);
  assert.match(text, /^\d\d:\d\d:\d\d {2}1 node, \d streams, leader n1\n\nNODE .* TAILS\nn1 +leader +alive .*%/);
  assert.match(text, /RECORDS\nworkers +group +jobs +10\nlate +cursor +jobs +7\n$/);
});

test("it survives a restart of the node, and shows no rates across the reset of the counters", {
  timeout,
}, async () => {
  await node.append("rates", "a");
  const running = new ServerProcess(top("--json"));
  await running.until("its first update", () => viewsOf(running)[0]);
  await node.end("SIGKILL");
  await running.until(
    "it lost the connection",
    () => running.output().match(/no node answers, trying again/) ?? undefined,
  );
  const count = viewsOf(running).length;
  await node.start();
  await running.until("it had rates again", () => viewsOf(running)[count + 1]);
  await running.end("SIGTERM");
  const [first, second] = viewsOf(running).slice(count);
  assert.deepEqual([first?.nodes[0]?.rates, second?.nodes[0]?.rates?.appendedRecordsPerS], [undefined, 0]);
});

test("a bad interval and a node that is down are plain errors", { timeout }, async () => {
  const bad = await runCli(node.url(), ["top", "--interval", "0s"]);
  assert.deepEqual([bad.code, /Give a time from 200ms to 1h/.test(bad.stderr)], [2, true]);
  await node.end("SIGKILL");
  const down = await runCli(node.url(), ["top"]);
  await node.start();
  assert.deepEqual([down.code, down.stdout.length], [3, 0]);
});

test("it adapts to the terminal size, and restores the terminal on q, Ctrl-C and Ctrl-Z", {
  timeout,
  ...withTmux(),
}, async () => {
  const stream = `region/${"long-".repeat(30)}end`;
  await node.append(stream, "a");
  await node.client().consumers.commitCursor({ stream, cursor: "reader", offset: 0n });
  const terminal = new Tmux(folder, 170, 40);
  const modes = () => terminal.run("display", "-p", "#{alternate_on} #{cursor_flag} #{wrap_flag}").trim();
  const styled = () => terminal.run("capture-pane", "-p", "-e").includes("\u001b[1m");
  const report = '; echo "exit $?"; stty -a | grep -o -- ".icanon"';
  try {
    terminal.start(top(), report);
    await terminal.shows(/TAILS\nn1 +leader +alive .*%/);
    assert.deepEqual([modes(), styled()], ["1 0 0", true]);
    terminal.run("send-keys", "q");
    assert.doesNotMatch(await terminal.shows(/exit 0\n icanon/), /NODE/);
    assert.equal(modes(), "0 1 1");

    // The next update is an hour away, so the resize itself must cause a redraw.
    terminal.start(["env", "NO_COLOR=1", ...top("--interval", "1h")], report);
    await terminal.shows(/TAILS\n/);
    assert.equal(styled(), false);
    terminal.run("resize-window", "-x", "50", "-y", "16");
    const narrow = await terminal.shows(/^\d\d:.*\n\nNODE +STATE +ERR\/s +IN\/s .*APPEND/);
    assert.match(narrow, /^reader .*….*end +1$/m);
    terminal.run("send-keys", "C-c");
    await terminal.shows(/exit 130\n icanon/);
    assert.equal(modes(), "0 1 1");

    terminal.start(top());
    await terminal.shows(/^NODE/m);
    terminal.run("send-keys", "C-z");
    await terminal.shows(/Stopped/);
    assert.equal(modes(), "0 1 1");
    terminal.run("send-keys", `fg${report}`, "Enter");
    await terminal.shows(/^NODE/m);
    terminal.run("send-keys", "q");
    await terminal.shows(/exit 0\n icanon/);
  } finally {
    terminal.close();
  }
});
