/**
 * Corruption on a standalone node: corrupt records are never served, earlier ones still are, and the stream rejects
 * appends. Other streams are unaffected.
 */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { describe, test } from "node:test";
import { Code, ConnectError } from "@connectrpc/connect";
import { type Connection, connectTo } from "../../src/cli/common/connection.ts";
import { type ErrorDetail, ErrorDetailSchema, Reason } from "../../src/wire/gen/tailrace/v1/error_pb.ts";
import { StreamState } from "../../src/wire/gen/tailrace/v1/stream_pb.ts";
import { once } from "../format/both-readers.ts";
import { batchesIn } from "../offline/folders.ts";
import { runCli } from "../support/cli.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { type NodeProcess, startNode } from "../support/node-process.ts";

const timeout = 60_000;
const headerBytes = 128;
/**
 * Each record of this size is its own batch, written directly to its segment. Four fill a segment of the minimum size.
 */
const valueBytes = 300_000;
const records = 10;

/** Runs a node with two streams for the duration of `work`. */
async function serving(data: string, work: (connection: Connection, node: NodeProcess) => Promise<void>) {
  const node = await startNode({ data });
  const connection = connectTo(node.url);
  try {
    await work(connection, node);
  } finally {
    connection.close();
    await node.end("SIGTERM");
  }
}

/** A stopped node's data folder with a stream of ten records in a few segments, and the paths of those segments. */
async function stopped(): Promise<{ data: string; segments: string[] }> {
  const [{ data: from, segments }, data] = [await original(), temporaryFolder()];
  fs.cpSync(from, data, { recursive: true });
  return { data, segments: segments.map((segment) => path.join(data, segment)) };
}

const originalData = temporaryFolder();
const original = once(async () => {
  const data = originalData;
  let segments: string[] = [];
  await serving(data, async ({ client }) => {
    const { stream } = await client.streams.createStream({ name: "hurt", settings: { segmentMaxBytes: 1n << 20n } });
    for (let record = 0; record < records; record++) await append(client, "hurt", record);
    await append(client, "well", 0);
    const folder = path.join("groups", String(stream?.id), "1");
    segments = fs.readdirSync(path.join(data, folder)).filter((name) => name.endsWith(".log"));
    segments = segments.sort().map((name) => path.join(folder, name));
  });
  assert.ok(segments.length >= 3);
  return { data, segments };
});

async function append(client: Connection["client"], stream: string, record: number): Promise<void> {
  await client.log.append({ stream, records: [{ value: new Uint8Array(valueBytes).fill(record) }] });
}

/** Reads to the end of the stream, or to the first error. */
async function readOn(client: Connection["client"], from: number) {
  const read: number[] = [];
  for (let next = BigInt(from); next < records;) {
    const start = { at: { case: "offset", value: next } } as const;
    const answer = await client.log.read({ stream: "hurt", start }).catch((error: unknown) => ConnectError.from(error));
    if (answer instanceof ConnectError) return { read, rejection: answer };
    for (const record of answer.batches.flatMap((batch) => batch.records)) {
      const [first = -1] = record.value;
      assert.deepEqual(record.value, new Uint8Array(valueBytes).fill(first));
      read.push(first);
    }
    next = answer.nextOffset;
  }
  return { read, rejection: undefined };
}

function detailOf(error: ConnectError): ErrorDetail | undefined {
  return error.findDetails(ErrorDetailSchema)[0];
}

function flip(file: string, position: number): void {
  const bytes = fs.readFileSync(file);
  bytes[position] = (bytes[position] ?? 0) ^ 0x10;
  fs.writeFileSync(file, bytes);
}

/** Length of the checkpoint that a segment begins with. */
function checkpointBytes(file: string): number {
  return headerBytes + fs.readFileSync(file).readUInt32LE(12);
}

describe("a corrupt stream on a standalone node", () => {
  const cases = [
    {
      name: "a bit of a record in a sealed segment",
      corrupt: ([, second = ""]: string[]) => flip(second, checkpointBytes(second) + headerBytes + 1000),
      whole: 4,
      atStart: false,
    },
    {
      name: "a bit of a batch's header in a sealed segment",
      corrupt: ([, second = ""]: string[]) => flip(second, checkpointBytes(second) + 20),
      whole: 4,
      atStart: false,
    },
    {
      name: "a bit of the newest batch",
      corrupt: (segments: string[]) => flip(segments.at(-1) ?? "", fs.statSync(segments.at(-1) ?? "").size - 5),
      whole: records - 1,
      atStart: false,
    },
    {
      name: "the end of the newest segment",
      corrupt: (segments: string[]) => fs.truncateSync(segments.at(-1) ?? "", 1000),
      whole: 8,
      atStart: true,
    },
    {
      name: "the newest segment",
      corrupt: (segments: string[]) => fs.rmSync(segments.at(-1) ?? ""),
      whole: 8,
      atStart: true,
    },
    {
      name: "a segment in the middle",
      corrupt: ([, second = ""]: string[]) => fs.rmSync(second),
      whole: 4,
      atStart: false,
    },
    { name: "the first segment", corrupt: ([first = ""]: string[]) => fs.rmSync(first), whole: 0, atStart: true },
  ];
  for (const { name, corrupt, whole, atStart } of cases) {
    test(`is readable up to the corruption and rejects appends: ${name}`, { timeout }, async () => {
      const { data, segments } = await stopped();
      corrupt(segments);
      await serving(data, async ({ client }, node) => {
        if (!atStart) {
          const { stream } = await client.streams.getStream({ name: "hurt" });
          assert.equal(stream?.highWatermark, BigInt(records));
        }
        const { read, rejection } = await readOn(client, 0);
        assert.deepEqual(
          read,
          Array.from({ length: whole }, (_, record) => record),
        );
        assert.ok(rejection !== undefined);
        assert.equal(rejection.code, Code.DataLoss);
        assert.equal(detailOf(rejection)?.reason, Reason.DAMAGED);

        // A read that starts within the missing range fails too, instead of skipping it.
        assert.deepEqual((await readOn(client, whole)).read, []);

        const appending = await append(client, "hurt", 99).catch((error: unknown) => ConnectError.from(error));
        assert.ok(appending instanceof ConnectError);
        assert.equal(appending.code, Code.DataLoss);
        assert.match(appending.message, /: groups\/\d+\/1/);
        // Errors don't reveal the path of the data folder.
        for (const { message } of [rejection, appending]) assert.ok(!message.includes(data), message);
        assert.match(detailOf(appending)?.todo ?? "", /tailrace repair/);
        const { stream } = await client.streams.getStream({ name: "hurt" });
        assert.equal(stream?.state, StreamState.READ_ONLY);
        const { stdout } = await runCli(node.url, ["streams", "describe", "hurt"]);
        assert.match(stdout.toString(), /read.only/);

        await append(client, "well", 1);
        assert.equal((await client.streams.getStream({ name: "well" })).stream?.highWatermark, 2n);
      });
      // The result is the same after a kill and a restart.
      await serving(data, async ({ client }) => {
        const { read, rejection } = await readOn(client, 0);
        assert.equal(read.length, whole);
        assert.equal(rejection?.code, Code.DataLoss);
        await client.streams.deleteStream({ name: "hurt" });
        await client.streams.createStream({ name: "hurt" });
        await append(client, "hurt", 0);
        assert.equal((await client.streams.getStream({ name: "hurt" })).stream?.highWatermark, 1n);
      });
    });
  }
});

test("a trim before a corrupt control batch still applies", { timeout }, async () => {
  const { data, segments } = await stopped();
  const newest = segments.at(-1) ?? "";
  await serving(data, async ({ client }, node) => {
    for (const offset of ["2", "3"])
      assert.equal((await runCli(node.url, ["streams", "trim", "hurt", offset])).code, 0);
    await append(client, "hurt", records);
  });
  flip(newest, (batchesIn(data, path.relative(data, newest)).at(-1)?.position ?? 0) - 1);
  await serving(data, async ({ client }) => {
    assert.equal((await client.streams.getStream({ name: "hurt" })).stream?.logStart, 2n);
  });
});

test("a backup doesn't trust the end of a log that the start found incomplete", { timeout }, async () => {
  const { data, segments } = await stopped();
  fs.truncateSync(segments.at(-1) ?? "", 1000);
  await serving(data, async (_, node) => {
    const { code, stderr } = await runCli(node.url, ["backup", temporaryFolder()]);
    assert.match(stderr, /Cannot find the end of/);
    assert.notEqual(code, 0);
  });
});
