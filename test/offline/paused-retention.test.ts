/** A command that shortens a log deletes nothing more than it has announced. */

import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { before, test } from "node:test";
import { connect, RequestError, text } from "../../src/client/index.ts";
import { systemHash } from "../../src/host/hash.ts";
import { nodeDisk } from "../../src/host/node-disk.ts";
import { BootstrapFile } from "../../src/membership/bootstrap-file.ts";
import { builtInSettings } from "../../src/model/stream-settings.ts";
import { creationOf } from "../../src/replica/checkpoints.ts";
import { emptyState } from "../../src/replica/types.ts";
import { all } from "../client/support/all.ts";
import { changeBatch, fillStream, flipBit } from "../cluster/support/stored-batches.ts";
import { archiveArgs, archiveSegments, fillSegments, piecesIn, sweeps } from "../support/archived-streams.ts";
import { backupScene, namesOf, run, runOk, valuesOf } from "../support/backups.ts";
import { openFolder } from "../support/data-folder.ts";
import { ManualClock } from "../support/manual-clock.ts";
import { eagerRetention, retentionRounds } from "../support/retention.ts";
import { payloadOf, streamsOf } from "../support/streams.ts";
import { until } from "../support/until.ts";
import { copied, flip } from "./folders.ts";

const { newPath, start } = backupScene();
const timeout = 180_000;
const [original, backup] = [newPath(), newPath()];
const noRounds = ["--retention-interval", "1h"];
const hundred = Array.from({ length: 100 }, (_, at) => `record ${at}`);
const lostValue = "the batch that is lost".padEnd(300_000);
let id = 0n;

before(
  async () => {
    const node = await start(original, noRounds);
    await using client = connect(node.url);
    const { streams, log } = client.services;
    await streams.createStream({ name: "orders", settings: { retentionAgeS: 1n } });
    id = (await log.append({ stream: "orders", records: hundred.map((value) => ({ value: Buffer.from(value) })) }))
      .streamId;
    await client.stream("other", { codec: text }).append("in the journal");
    await runOk(node.url, ["backup", backup]);
    await client.stream("orders", { codec: text }).append(lostValue);
    await streams.updateStream({ name: "orders", settings: { retentionAgeS: 0n } });
    await node.end("SIGTERM");
  },
  { timeout },
);

function flipText(data: string, file: string, content: string): void {
  const position = fs.readFileSync(path.join(data, file)).indexOf(content);
  assert.ok(position >= 0, `${file} has the text`);
  flip(data, file, position);
}

function corrupt(): string {
  const data = copied(original);
  flipText(data, `groups/${id}/1/${"0".repeat(20)}.log`, "the batch that is lost");
  return data;
}

const commands: Record<string, () => { data: string; args: string[]; paused: string[] }> = {
  "a repair": (data = corrupt()) => ({ data, args: ["repair", data, "--accept-loss"], paused: ["orders"] }),
  "a repair with --alone": (data = corrupt()) => ({
    data,
    args: ["repair", data, "--accept-loss", "--alone"],
    paused: ["orders", "other"],
  }),
  "a repair of the journal"(data = corrupt()) {
    flipText(data, "journal/0", "in the journal");
    return { data, args: ["repair", data, "--accept-loss"], paused: ["orders", "other"] };
  },
  "a restore": (data = newPath()) => ({ data, args: ["restore", backup, data, "--json"], paused: ["orders", "other"] }),
};

for (const [name, prepare] of Object.entries(commands)) {
  test(`after ${name}, an earlier retention deletes nothing until it is resumed`, { timeout }, async () => {
    const { data, args, paused } = prepare();
    const { code, stdout, stderr } = await run("", args);
    assert.equal(code, 0, stderr);
    const { url } = await start(data, eagerRetention);
    await using client = connect(url);
    await retentionRounds(client);
    assert.deepEqual(
      await valuesOf(client, "orders"),
      hundred.map((value, at) => `${at}:${value}`),
    );
    assert.match(stdout + stderr, /paused.*resume-retention/);
    assert.match(await runOk(url, ["cluster", "status"]), /^warning: .*retention and expiry are paused/m);
    assert.match(await runOk(url, ["streams", "describe", "orders"]), /^branch +at offset 100, .*\n.* paused until/m);
    const { streams } = client.services;
    assert.deepEqual((await streams.resumeRetention({ streams: ["*"], dryRun: true })).streams, paused);
    await assert.rejects(streams.resumeRetention({ streams: ["ordres"] }), /ordres/);
    await runOk(url, ["streams", "resume-retention"]);
    await until(async () => (await client.stream("orders").describe())?.startOffset === 100);
    const { branches, retentionPaused } = (await client.stream("orders").describe()) ?? assert.fail();
    assert.deepEqual([branches?.map(({ offset }) => offset), retentionPaused], [[100], undefined]);
  });
}

test("readers beyond a branch are told where it is", { timeout }, async () => {
  const data = newPath();
  const old = await start(data);
  const id = await fillStream(old.url, "orders");
  await using earlier = connect(old.url);
  const position = (await all(earlier.stream("orders").read()))[8]?.position ?? assert.fail();
  await old.end("SIGTERM");
  await changeBatch(data, { id, offset: 8 }, flipBit);
  await runOk("", ["repair", data, "--accept-loss"]);
  await using client = connect((await start(data)).url);
  const orders = client.stream("orders", { codec: text });
  for (const reason of ["PAST_END", "HISTORY_CHANGED"]) {
    const error = await all(orders.read({ from: { position } })).catch((thrown: unknown) => thrown);
    assert.ok(error instanceof RequestError, `${reason}: ${error}`);
    assert.deepEqual([error.reason, error.detail?.branches.map(({ offset }) => offset)], [reason, [8n]]);
    assert.match(error.todo, /shortened to offset 8 at/);
    await orders.append("new");
  }
});

test("paused streams outlive their lifetimes, also if they are appended to", { timeout }, async () => {
  const data = newPath();
  const clock = new ManualClock();
  const folder = await openFolder(data);
  const local = await streamsOf(folder, { clock });
  for (const [name, settings] of [
    ["fixed", { expiresAt: clock.nowMicros() + 60e6 }],
    ["idle", { idleTtlS: 1 }],
  ] as const)
    await (await local.create(name, settings)).stream.append(payloadOf("kept"));
  local.stop();
  await folder.close();
  await runOk("", ["repair", data, "--alone"]);
  await using client = connect((await start(data, eagerRetention)).url);
  await client.stream("fixed", { codec: text }).append("later");
  await client.services.streams.createStream({ name: "witness", settings: { idleTtlS: 2n } });
  await until(async () => !(await namesOf(client)).includes("witness"));
  assert.deepEqual(
    [await valuesOf(client, "fixed"), await valuesOf(client, "idle")],
    [["0:kept", "1:later"], ["0:kept"]],
  );
  await client.services.streams.resumeRetention({ streams: ["*"] });
  await until(async () => (await namesOf(client)).length === 0);
});

test("a copy that replaces its original has its retention paused, and an outdated one is rejected", {
  timeout,
}, async () => {
  const data = copied(original);
  const diskId = fs.readFileSync(path.join(data, "id")).toString("hex", 16, 32);
  const file = await BootstrapFile.open(data, nodeDisk(), systemHash);
  await file.saveCopy({ diskId, original: "b", isOutdated: true });
  const { code, stdout } = await run("", ["repair", data, "--keep-disk-id", "--accept-loss"]);
  const advice = /is an old copy.*Keep the old folder.*"Get streams from another folder"/s;
  assert.deepEqual([code, advice.test(stdout)], [1, true]);
  await assert.rejects(start(data), advice);
  await file.saveCopy({ diskId, original: "127.0.0.1:1" });
  await runOk("", ["repair", data, "--keep-disk-id", "--accept-loss"]);
  await using client = connect((await start(data)).url);
  const { branches, retentionPaused } = (await client.stream("orders").describe()) ?? assert.fail();
  assert.deepEqual([branches?.map(({ offset }) => offset), retentionPaused], [[101], true]);
});

test("a fork whose completion is lost keeps its records", { timeout }, async () => {
  const data = newPath();
  const folder = await openFolder(data);
  const local = await streamsOf(folder);
  const origin = { ancestors: ["source"], sourceId: 1, startOffset: 0, endOffset: 1, partialBytes: 0, isAtEnd: true };
  for (const name of ["copied", "partial"]) {
    const state = { ...emptyState, name, settings: { version: 1, ...builtInSettings } };
    const creation = creationOf(state, 0, [{ diskId: folder.diskId, generation: 0 }]);
    const id = await local.meta.append({ kind: "created", creation, nodes: [], fork: { ...origin, isDraft: true } });
    if (name === "copied") await local.byId(id)?.append(payloadOf("copy", "own"));
  }
  local.stop();
  await folder.close();
  const output = await runOk("", ["repair", data, "--alone"]);
  await using client = connect((await start(data)).url);
  assert.deepEqual([await namesOf(client), await valuesOf(client, "copied")], [["copied"], ["0:copy", "1:own"]]);
  assert.match(output, /partial.*an incomplete fork/);
});

test("the archive keeps the records and the objects of a paused stream", { timeout }, async () => {
  const [data, archive] = [newPath(), newPath()];
  fs.mkdirSync(archive);
  const old = await start(data, archiveArgs(archive));
  await fillSegments(old.url, "old");
  await archiveSegments(old.url, "old");
  await old.end("SIGTERM");
  await runOk("", ["repair", data, "--alone"]);
  const { url } = await start(data, archiveArgs(archive));
  await using client = connect(url);
  await runOk(url, ["archive", "adopt"]);
  const pieces = piecesIn(archive);
  await client.services.streams.trimStream({ name: "old", logStart: 4n });
  await client.services.streams.updateStream({ name: "old", settings: { retentionBytes: 1n << 20n } });
  await Promise.all([retentionRounds(client), sweeps(archive)]);
  assert.equal((await client.stream("old").describe())?.startOffset, 4);
  assert.deepEqual(pieces.filter(fs.existsSync), pieces);
  await client.services.streams.resumeRetention({ streams: ["old"] });
  await until(async () => (await client.stream("old").describe())?.startOffset === 8);
});
