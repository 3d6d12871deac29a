/** The offline tools, the format's page and release 0.4.0 on a folder with a table of logs. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { systemHash } from "../../src/host/hash.ts";
import { systemHost } from "../../src/host/host.ts";
import { nodeDisk } from "../../src/host/node-disk.ts";
import { checkFolder } from "../../src/offline/check/folder-check.ts";
import { repairOn } from "../../src/offline/repair.ts";
import { once, python, readByLog, readByPage } from "../format/both-readers.ts";
import { runCli } from "../support/cli.ts";
import { openFolder } from "../support/data-folder.ts";
import { createStreams } from "../support/many-streams.ts";
import { startNode } from "../support/node-process.ts";
import { fifthReleasedCommit, needsRelease } from "../support/released.ts";
import { releasedProgram } from "../support/released-program.ts";
import { payloadOf, streamsOf } from "../support/streams.ts";
import { until } from "../support/until.ts";
import { copied, fingerprint, flip, nowhere, place, segmentsOf } from "./folders.ts";

const timeout = 60_000;
const names = ["s0", "s1", "s2", "s3", "s4"];

/** The streams `s0` to `s4` have one record each, and are packed. Then `s0` gets another, and `s4` is deleted. */
const stopped = once(async () => {
  const data = place();
  const folder = await openFolder(data, undefined, undefined, { packAtLogs: 1 + names.length });
  const streams = await streamsOf(folder);
  await createStreams(streams, names.length);
  const ids = names.map((name) => streams.catalogue.idOf(name) ?? -1);
  for (const name of names) await streams.get(name).append(payloadOf(name));
  assert.equal(folder.metrics.packings, 0);
  await streams.meta.append({ kind: "featureUsed", feature: "packed_streams" });
  await until(() => folder.metrics.packedLogs === names.length);
  await streams.get("s0").append(payloadOf("more"));
  await streams.delete("s4");
  await until(() => folder.peek(ids[4] ?? -1) === undefined);
  streams.stop();
  await folder.close();
  return { data, ids: ids.slice(0, -1), diskId: folder.diskId };
});

function tableOf(data: string): string {
  return `journal/${fs.readdirSync(path.join(data, "journal")).find((name) => name.startsWith("packed."))}`;
}

function check(data: string) {
  return checkFolder({ path: data, disk: nodeDisk() }, { hash: systemHash }, async ({ findings, logs, journal }) => ({
    files: findings.flatMap(({ kind, file }) => (kind === "damage" ? file : [])),
    logs: logs.length,
    packed: logs.filter(({ known }) => journal?.groups.isPacked(known.group)).length,
  }));
}

/** Repairs a folder, and appends a record to each stream. Returns their ends. */
async function repaired(data: string, options = {}): Promise<{ ends: number[]; diskId: Uint8Array }> {
  await repairOn(systemHost, data, { acceptLoss: true, ...options }, async () => {});
  assert.ok(fs.existsSync(path.join(data, tableOf(data))));
  const folder = await openFolder(data);
  const streams = await streamsOf(folder);
  const ends: number[] = [];
  for (const name of names.slice(0, -1)) ends.push((await streams.get(name).append(payloadOf("last"))).nextOffset);
  assert.equal(streams.catalogue.idOf("s4"), undefined);
  streams.stop();
  await folder.close();
  return { ends, diskId: folder.diskId };
}

test("verify checks the packed logs", { timeout }, async () => {
  const { data: original, ids } = await stopped();
  assert.deepEqual(await check(original), { files: [], logs: 5, packed: 3 });
  const data = copied(original);
  const [segment = ""] = segmentsOf(data, ids[1] ?? -1);
  flip(data, segment, fs.statSync(path.join(data, segment)).size - 1);
  assert.deepEqual((await check(data)).files, [segment]);
  assert.deepEqual(await repaired(data), { ends: [3, 1, 2, 2], diskId: (await stopped()).diskId });
});

test("the format's page is enough to read the packed logs", { timeout, ...python }, async () => {
  const data = copied((await stopped()).data);
  const { batches, errors } = readByPage(data);
  assert.deepEqual({ batches, errors }, { batches: (await readByLog(data)).batches, errors: [] });
});

for (const [what, spoil] of [
  ["corrupt", (data: string) => flip(data, tableOf(data), 10)],
  ["missing", (data: string) => fs.rmSync(path.join(data, tableOf(data)))],
] as const) {
  test(`the repair of a ${what} table keeps all records, and changes the disk id`, { timeout }, async () => {
    const { data: original, diskId } = await stopped();
    const data = copied(original);
    spoil(data);
    assert.deepEqual((await check(data)).files, [tableOf(original)]);
    await assert.rejects(openFolder(data), { message: /The journal is corrupt: its table/ });
    const after = await repaired(data);
    assert.deepEqual(after.ends, [3, 2, 2, 2]);
    assert.notDeepEqual(after.diskId, diskId);
  });
}

test("a copy with a new disk id keeps its packed logs", { timeout }, async () => {
  const data = copied((await stopped()).data);
  assert.deepEqual((await repaired(data, { newDiskId: true })).ends, [3, 2, 2, 2]);
});

test("release 0.4.0 stops at a table, and changes nothing", {
  timeout,
  ...needsRelease(fifthReleasedCommit),
}, async () => {
  const [data, program] = [copied((await stopped()).data), releasedProgram(fifthReleasedCommit)];
  const contents = () => fingerprint(data).filter((line) => !/^(lock)? /.test(line));
  const before = contents();
  await assert.rejects(startNode({ data, program }), /newer version/);
  for (const args of [
    ["verify", data],
    ["repair", data, "--accept-loss"],
  ]) {
    assert.match((await runCli(nowhere, args, undefined, program)).stderr, /newer version/);
  }
  assert.deepEqual(contents(), before);
});
