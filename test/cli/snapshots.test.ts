/** `tailrace snapshots`, and snapshots in `tailrace streams`. */
import assert from "node:assert/strict";
import { once } from "node:events";
import * as fs from "node:fs";
import { createServer } from "node:http2";
import type { AddressInfo } from "node:net";
import * as path from "node:path";
import { test } from "node:test";
import { Code, ConnectError } from "@connectrpc/connect";
import { connectNodeAdapter } from "@connectrpc/connect-node";
import { ErrorDetailSchema } from "../../src/wire/gen/tailrace/v1/error_pb.ts";
import { StreamService } from "../../src/wire/gen/tailrace/v1/stream_pb.ts";
import { run, runOk } from "../support/backups.ts";
import { runCli } from "../support/cli.ts";
import { cliCommand } from "../support/node-process.ts";
import { inTerminal, restartingNode, temporaryFolder, withTerminal } from "./support.ts";

const options = { timeout: 120_000 };
const folder = temporaryFolder();
const node = restartingNode(path.join(folder, "data"));
const ok = (...args: string[]) => runOk(node.url(), args);

async function save(name: string, value: string): Promise<void> {
  await node.append(name, "a", "b", "c");
  await node.client().streams.setSnapshot({ name, offset: 2n, contentType: "text/plain", value: Buffer.from(value) });
}

test("the largest value passes through pipes, and bad input leaves it in place", options, async () => {
  await node.append("piped", "a", "b", "c");
  assert.equal((await run(node.url(), ["snapshots", "get", "piped"])).code, 4);
  const value = Buffer.alloc((4 << 20) - (64 << 10), "00ff0d0a1b", "hex");
  const set = (offset: string, input?: Uint8Array) =>
    runCli(node.url(), ["snapshots", "set", "piped", "--offset", offset], input);
  assert.match((await set("2", value)).stdout.toString(), /^set the snapshot of piped \(id \d+\): offset 2, 4\.1 MB/);
  assert.match((await set("3")).stderr, /it is empty. Add --allow-empty/);
  assert.match((await set("1", Buffer.from("x"))).stderr, /offset 2/);
  assert.match((await set("3", Buffer.alloc(5 << 20))).stderr, /_max_bytes/);
  assert.ok((await runCli(node.url(), ["snapshots", "get", "piped"])).stdout.equals(value));
});

test("get prints the command that stores the edited file, in the same history only", options, async () => {
  await save("edited", "wrong");
  const file = path.join(folder, "state");
  const printed = await ok("snapshots", "get", "edited", "--output", file);
  const again = /again: tailrace (.*)/.exec(printed)?.[1]?.split(" ") ?? [];
  fs.appendFileSync(file, " no more");
  await ok(...again);
  const { offset, contentType, value } = JSON.parse(await ok("snapshots", "get", "edited", "--json"));
  assert.deepEqual([offset, contentType, value], [2, "text/plain", "wrong no more"]);

  await node.client().streams.deleteStream({ name: "edited" });
  await save("edited", "other");
  assert.match((await run(node.url(), [...again, "--json"])).stderr, /STREAM_REPLACED/);
  const withoutId = again.toSpliced(again.indexOf("--stream-id"), 2);
  assert.match((await run(node.url(), [...withoutId, "--json"])).stderr, /HISTORY_CHANGED/);
});

test("describe shows the snapshot, and trim deletes it only with --drop-snapshot", options, async () => {
  await save("trimmed", "ab");
  assert.match(await ok("streams", "trim", "trimmed", "2"), /begins at 1, because its snapshot needs that record/);
  assert.match((await run(node.url(), ["streams", "trim", "trimmed", "3"])).stderr, /add --drop-snapshot/);
  assert.match(await ok("streams", "describe", "trimmed"), /^snapshot +offset 2, 2 B, saved 2/m);
  assert.equal(JSON.parse(await ok("streams", "describe", "trimmed", "--json")).snapshot.sizeBytes, 2);
  assert.match(await ok("streams", "trim", "trimmed", "3", "--drop-snapshot"), /begins at 3\n/);
});

test("a terminal gets neither escape codes nor binary values", { ...options, ...withTerminal() }, async () => {
  for (const [value, shown] of [
    ["\u001b[2Jred", /^\\x1b\[2Jred/],
    ["\0", /is binary/],
  ] as const) {
    await save("shown", value);
    const terminal = inTerminal([...cliCommand, "snapshots", "get", "shown", "--server", node.url()]);
    await terminal.ended;
    assert.match(terminal.screen(), shown);
  }
});

test("the error of an older node says to upgrade", options, async () => {
  const getSnapshot = () => {
    throw new ConnectError("no such RPC", Code.Unimplemented, {}, [
      { desc: ErrorDetailSchema, value: { stream: "a" } },
    ]);
  };
  await using older = createServer(connectNodeAdapter({ routes: (to) => to.service(StreamService, { getSnapshot }) }));
  await once(older.listen(0, "127.0.0.1"), "listening");
  const url = `http://127.0.0.1:${(older.address() as AddressInfo).port}`;
  assert.match((await run(url, ["snapshots", "get", "a"])).stderr, /Upgrade all nodes/);
});
