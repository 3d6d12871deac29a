/**
 * After a clean stop, a node starts without checking its stored batches. So every read API must detect a flipped byte
 * instead of serving it.
 */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { describe, test } from "node:test";
import { Code, ConnectError } from "@connectrpc/connect";
import { pino } from "pino";
import { type Connection, connectTo } from "../../src/cli/common/connection.ts";
import { batchHeader, frameHeader } from "../../src/log/format/format.ts";
import { BatchKind } from "../../src/model/batch.ts";
import { createNode } from "../../src/node.ts";
import { Form } from "../../src/wire/gen/tailrace/v1/log_pb.ts";
import { runCli } from "../support/cli.ts";
import { openFolder, smallLog, temporaryFolder } from "../support/data-folder.ts";
import { until } from "../support/until.ts";

const timeout = 120_000;
const earliest = { at: { case: "earliest", value: true } } as const;
const names = ["first", "second", "third"];

interface Served {
  readonly url: string;
  readonly client: Connection["client"];
  /** The lines of the node's log. */
  readonly lines: readonly string[];
}

/** Reads a stream from its beginning. Adds everything that arrives to `got`, and returns the error. */
type Reader = (served: Served, stream: string, got: Buffer[]) => Promise<string>;

const readers: Record<string, Reader> = {
  read: (served, stream, got) => read(served, { stream, form: Form.UNSPECIFIED }, got),
  "read-stored": (served, stream, got) => read(served, { stream, form: Form.STORED }, got),
  tail: (served, stream, got) => tail(served, { stream, form: Form.UNSPECIFIED }, got),
  "tail-stored": (served, stream, got) => tail(served, { stream, form: Form.STORED }, got),
  rest: async ({ url }, stream, got) => {
    for (let from = "0"; Number(from) < names.length;) {
      const answer = await fetch(`${url}/v1/streams/${stream}/records?from=${from}`, {
        headers: { accept: "text/plain" },
      });
      if (!answer.ok) return await answer.text();
      got.push(Buffer.from(await answer.arrayBuffer()));
      from = answer.headers.get("tailrace-next-offset") ?? "";
    }
    return "no error";
  },
};

const places = [
  { name: "the journal", valueBytes: 100, file: /^journal\/\d+$/ },
  // A batch this large goes directly to its segment.
  { name: "a segment", valueBytes: 300_000, file: /\.log$/ },
];
const parts = [
  { name: "header", at: batchHeader.appendTimeAt },
  { name: "payload", at: batchHeader.bytes + 60 },
];

describe("a flipped byte, after a clean stop and a start that replays nothing,", () => {
  for (const place of places) {
    for (const part of parts) {
      test(`is found before it is served: in ${place.name}, in a ${part.name}`, { timeout }, async () => {
        const data = temporaryFolder();
        // Each reader has its own stream, so that each is the first to meet the corruption.
        const streams = Object.keys(readers);
        await serving(data, async ({ client }) => {
          for (const stream of streams) {
            for (const name of names) {
              const value = Buffer.from(labelOf(stream, name).padEnd(place.valueBytes, "."));
              await client.log.append({ stream, records: [{ value }] });
            }
          }
        });
        for (const stream of streams) assert.match(flip(data, labelOf(stream, "second"), part.at), place.file);

        await serving(data, async (served) => {
          assert.ok(served.lines.some((line) => line.includes('"isIndexed":true')));
          for (const [stream, reader] of Object.entries(readers)) {
            const got: Buffer[] = [];
            const error = await reader(served, stream, got);
            const arrived = names.filter((name) => Buffer.concat(got).includes(labelOf(stream, name)));
            assert.deepEqual(arrived, ["first"], `${stream}: ${error}`);
            assert.match(error, /is corrupt at byte \d+/, stream);
          }
        });
      });
    }
  }
});

test("a corrupt frame of the journal is reported soon after a quick start", { timeout }, async () => {
  const data = temporaryFolder();
  await serving(data, async ({ client }) => {
    for (const name of names)
      await client.log.append({ stream: "s", records: [{ value: Buffer.from(labelOf("s", name)) }] });
  });
  const file = path.join(data, "journal/0");
  const bytes = fs.readFileSync(file);
  const frameAt = bytes.indexOf(labelOf("s", "second")) & -frameHeader.border;
  bytes[frameAt + 10] = (bytes[frameAt + 10] ?? 0) ^ 4;
  fs.writeFileSync(file, bytes);
  await serving(data, async ({ url, client, lines }) => {
    await until(() => lines.some((line) => line.includes(`The journal is corrupt: journal/0, from byte ${frameAt}.`)));
    const status = await runCli(url, ["cluster", "status"]);
    assert.match(status.stdout.toString(), /^problem: Node \S+ is degraded: its journal is corrupt/m);
    assert.equal((await client.log.read({ stream: "s", start: earliest })).nextOffset, 3n);
  });
});

test("the check of the journal reports nothing while appends reclaim its files", { timeout }, async () => {
  const data = temporaryFolder();
  const empty = new Uint8Array(0);
  const batch = { kind: BatchKind.records, payload: new Uint8Array(100_000), recordCount: 1 };
  for (let start = 0; start < 3; start++) {
    const folder = await openFolder(data);
    const group = { group: 1, checkpointState: empty, startOffset: 0, appendTimeMicros: 1, note: empty };
    const log = folder.log(1) ?? folder.create(group).log;
    let isAppending = true;
    const check = async () => {
      while (isAppending) assert.equal(await folder.checkJournal(), undefined);
    };
    const append = async () => {
      for (let count = 0; count < 190; count++) await log.append(batch);
      isAppending = false;
    };
    await Promise.all([check(), append()]);
    await folder.close();
  }
});

function labelOf(stream: string, name: string): string {
  return `<${name} of ${stream}>`;
}

async function serving(dataFolder: string, work: (served: Served) => Promise<void>): Promise<void> {
  const lines: string[] = [];
  const logger = pino({}, { write: (line) => lines.push(line) });
  const node = await createNode({ dataFolder, listen: { host: "127.0.0.1", port: 0 }, log: smallLog, logger });
  const connection = connectTo(node.url);
  try {
    await work({ url: node.url, client: connection.client, lines });
  } finally {
    connection.close();
    await node.close();
  }
}

/** Flips a bit of the batch with a label, `at` bytes from its beginning. Returns the file's name in the data folder. */
function flip(data: string, label: string, at: number): string {
  for (const name of fs.readdirSync(data, { recursive: true, encoding: "utf8" })) {
    const file = path.join(data, name);
    const bytes = fs.statSync(file).isFile() ? fs.readFileSync(file) : Buffer.alloc(0);
    if (!bytes.includes(label)) continue;
    // A few bytes of protobuf are between the header and the label.
    const position = bytes.lastIndexOf("TR\x01\x00", bytes.indexOf(label) - 100) - batchHeader.magicAt + at;
    bytes[position] = (bytes[position] ?? 0) ^ 1;
    fs.writeFileSync(file, bytes);
    return name;
  }
  throw new Error(`no file has ${label}`);
}

interface ReadTarget {
  readonly stream: string;
  readonly form: Form;
}

async function read({ client }: Served, { stream, form }: ReadTarget, got: Buffer[]): Promise<string> {
  try {
    for (let next = 0n; next < names.length;) {
      const answer = await client.log.read({ stream, form, start: { at: { case: "offset", value: next } } });
      got.push(...answer.batches.map(bytesOf));
      next = answer.nextOffset;
    }
    return "no error";
  } catch (error) {
    return dataLoss(error);
  }
}

async function tail({ client }: Served, { stream, form }: ReadTarget, got: Buffer[]): Promise<string> {
  try {
    for await (const { frame } of client.log.tail({ streams: [{ stream, start: earliest }], form })) {
      if (frame.case === "batch") got.push(bytesOf(frame.value));
      if (frame.case === "end" || (frame.case === "heartbeat" && frame.value.caughtUp)) break;
    }
    return "no error";
  } catch (error) {
    return dataLoss(error);
  }
}

function bytesOf(batch: { payload: Uint8Array; records: readonly { value: Uint8Array }[] }): Buffer {
  return Buffer.concat([batch.payload, ...batch.records.map(({ value }) => value)]);
}

function dataLoss(error: unknown): string {
  const { code, message } = ConnectError.from(error);
  assert.equal(code, Code.DataLoss, message);
  return message;
}
