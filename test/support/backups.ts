/**
 * Helpers for the tests of `tailrace backup` and `tailrace restore`.
 * @module
 */

import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { after, afterEach, beforeEach } from "node:test";
import { connect, type Tailrace, text } from "../../src/client/index.ts";
import { runCli } from "./cli.ts";
import { temporaryFolder } from "./data-folder.ts";
import { eventually } from "./eventually.ts";
import { cliCommand, type NodeProcess, type ServerProcess, startNode } from "./node-process.ts";
import { until } from "./until.ts";

/** Folders and nodes for the calling file. A node ends with the test that started it, or else with the file. */
export function backupScene() {
  const folder = temporaryFolder();
  const running: ServerProcess[] = [];
  const endFrom = (at: number) => Promise.all(running.splice(at).map((server) => server.end("SIGKILL")));
  let sharedCount = 0;
  beforeEach(() => {
    sharedCount = running.length;
  });
  afterEach(() => endFrom(sharedCount));
  after(() => endFrom(0));
  let count = 0;
  const newPath = () => path.join(folder, `${count++}`);

  async function start(data = newPath(), args: string[] = [], ca?: string): Promise<NodeProcess> {
    const node = await startNode({ data, args, ...(ca && { ca }) });
    running.push(node);
    return node;
  }

  /** Restores a backup, verifies the folder, and starts a node on it. */
  async function restored(location: string, ...args: string[]) {
    const data = newPath();
    const { code, stdout, stderr } = await run("", ["restore", location, data, ...args]);
    assert.equal(code, 0, stderr);
    await runOk("", ["verify", data]);
    const { url } = await start(data);
    return Object.assign(connect(url), { url, stdout, stderr });
  }

  /** Starts a node whose archive is in a folder, and is swept every second. */
  async function startWithArchive(archive: string, data = newPath()) {
    fs.mkdirSync(archive, { recursive: true });
    const node = await start(data, ["--archive", archive, "--archive-sweep-interval", "1s"]);
    const client = connect(node.url);
    // After a restore or a repair, the pause would hide what the sweep does.
    await client.services.streams.resumeRetention({ streams: ["*"] });
    return Object.assign(node, { data, client });
  }

  return { newPath, start, startWithArchive, restored, running };
}

export function filesIn(folder: string): string[] {
  return fs
    .readdirSync(folder, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map((entry) => path.join(entry.parentPath, entry.name));
}

/** Flips a bit in the middle of a file. */
export function flipBit(file: string): void {
  const bytes = fs.readFileSync(file);
  bytes.writeUInt8(bytes.readUInt8(bytes.length >> 1) ^ 1, bytes.length >> 1);
  fs.writeFileSync(file, bytes);
}

export async function run(server: string, args: readonly string[], program = cliCommand as readonly string[]) {
  const { code, stdout, stderr } = await runCli(server || "http://127.0.0.1:1", args, undefined, program);
  return { code, stdout: stdout.toString(), stderr };
}

export async function runOk(server: string, args: readonly string[], program?: readonly string[]): Promise<string> {
  const { code, stdout, stderr } = await run(server, args, program);
  assert.equal(code, 0, stderr);
  return stdout;
}

export async function backUp({ url }: { readonly url: string }, ...args: string[]) {
  return JSON.parse(await runOk(url, ["backup", "--json", ...args]));
}

/** The records of a stream as `OFFSET:VALUE`, without padding. */
export async function valuesOf(client: Tailrace, stream: string): Promise<string[]> {
  const values: string[] = [];
  for await (const { offset, value } of client.stream(stream, { codec: text }).read())
    values.push(`${offset}:${value.trimEnd()}`);
  return values;
}

export async function namesOf({ services }: Tailrace): Promise<string[]> {
  const { streams } = await services.streams.listStreams({});
  return streams.map(({ name }) => name).filter((name) => !name.startsWith("_"));
}

/** Appends records of 300 KB to a stream whose segments hold four of them. */
export async function fill(client: Tailrace, name: string, records: number): Promise<void> {
  if (!(await namesOf(client)).includes(name))
    await client.services.streams.createStream({ name, settings: { segmentMaxBytes: 1n << 20n } });
  for (let i = 0; i < records; i++) await client.stream(name, { codec: text }).append(`${name} ${i}`.padEnd(300_000));
}

/** Like `fill`, and then waits until all but the last one or two segments are only in the archive. */
export async function fillArchived(client: Tailrace, name: string, records: number): Promise<void> {
  await fill(client, name, records);
  await archiveAll(client, name);
}

export async function archiveAll({ services: { streams } }: Tailrace, name: string): Promise<void> {
  // The first use of an archive must be retried if its claim is slow.
  await eventually(() => streams.updateStream({ name, settings: { localRetentionBytes: 1n << 20n } }));
  await until(async () => {
    const { archive, highWatermark = 0n } = (await streams.getStream({ name })).stream ?? {};
    return archive !== undefined && archive.localStart >= highWatermark - 7n && archive.endOffset >= highWatermark - 3n;
  });
}
