/** Readers whose position is from before a restore: the stream had 15 records, and has 10 of them and 10 others now. */
import assert from "node:assert/strict";
import * as path from "node:path";
import { after, before, test } from "node:test";
import { atOffset, connect, RequestError, readParts, text, toRequestError } from "../../src/client/index.ts";
import { type CliRun, runCli, startCli } from "../support/cli.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { appendLines, EventReader, withoutDigests } from "../support/events.ts";
import { type NodeProcess, startNode } from "../support/node-process.ts";
import { until } from "../support/until.ts";

const folder = temporaryFolder();
const timeout = 120_000;
const stop = new AbortController();
const numbered = (prefix: string, count: number) => Array.from({ length: count }, (_, at) => `${prefix}${at}`);
const [kept, lost, others] = [numbered("kept", 10), numbered("lost", 5), numbered("other", 10)];

let node: NodeProcess;
let url: string;
/** The ids of the events of "s", by the offset of their record. */
let ids: string[];
let idAtLatest: string;
let idOfBoth: string;
/** The header `link` of a read that ended at offset 10, and of one that ended at 15. */
let links: string[];
let lostDigest: Uint8Array;
let commands: CliRun[];
/** How the client's readers ended. */
let failures: Record<string, Promise<unknown>>;

async function cli(...args: string[]): Promise<void> {
  const { code, stderr } = await runCli(url, args);
  assert.equal(code, 0, stderr);
}

async function open(query: string, lastId?: string, route = "streams/s/records"): Promise<EventReader> {
  return await EventReader.open(`${url}/v1/${route}?${query}`, lastId ? { "last-event-id": lastId } : {});
}

async function idOf(reader: EventReader, type: string, count: number): Promise<string> {
  await reader.next(type, count);
  await reader.close();
  return reader.lastId;
}

const reasonOf = (error: unknown) => toRequestError(error).reason;

before(
  async () => {
    const [backup, restored] = [path.join(folder, "backup"), path.join(folder, "restored")];
    node = await startNode({ data: path.join(folder, "first") });
    url = node.url;
    await appendLines(url, "s", ...kept);
    await appendLines(url, "same", "a");
    await cli("backup", backup);
    await appendLines(url, "s", ...lost);

    await cli("restore", backup, restored);
    const other = await startNode({ data: restored });
    await appendLines(other.url, "s", ...others);
    await other.end("SIGTERM");

    const events = await open("");
    await idOf(events, "message", 15);
    ids = events.of("message").map(({ id }) => id);
    idAtLatest = await idOf(await open("from=latest"), "heartbeat", 1);
    idOfBoth = await idOf(await open("stream=same&stream=s", undefined, "events"), "message", 16);
    links = [];
    for (const count of [10, 15]) {
      const response = await fetch(`${url}/v1/streams/s/records?format=text&previous_digest=&max_records=${count}`);
      await response.text();
      links.push(/<(.*)>/.exec(response.headers.get("link") ?? "")?.[1] ?? "");
      lostDigest = Buffer.from(response.headers.get("tailrace-digest") ?? "", "hex");
    }

    const tailrace = connect(url);
    const stream = tailrace.stream("s", { codec: text });
    const { signal } = stop;
    let seen = 0;
    const drain = async (records: AsyncIterable<{ readonly value: string }>) => {
      for await (const { value } of records) {
        if (others.includes(value)) return `got ${value}`;
        if (value === lost.at(-1)) seen += 1;
      }
      return "ended";
    };
    const readers = {
      read: stream.read({ follow: true, signal }),
      readFromLatest: stream.read({ follow: true, from: "latest", cursor: "latest", signal }),
      follow: tailrace.follow("s", { codec: text, signal }),
    };
    failures = Object.fromEntries(Object.entries(readers).map(([name, all]) => [name, drain(all).catch(reasonOf)]));
    commands = [
      ["read", "s", "--follow"],
      ["tail", "s*", "--from", "0"],
    ].map((args) => startCli(url, args));
    await until(() => seen === 2 && commands.every((command) => command.stdout().includes("lost4")));
    await until(async () => (await stream.cursor("latest").get()) === 15);

    await node.end("SIGKILL");
    node = await startNode({ data: restored, args: ["--listen", new URL(url).host] });
  },
  { timeout },
);

after(async () => {
  stop.abort();
  for (const command of commands ?? []) command.kill("SIGKILL");
  await node.end("SIGKILL");
});

test("a reader of events gets a final failure", { timeout }, async () => {
  const both = () => open("stream=same&stream=s", idOfBoth, "events");
  for (const reader of [await open("", ids[14]), await open("", ids[10]), await open("", idAtLatest), await both()]) {
    await until(() => reader.events.length > 0);
    assert.deepEqual(
      reader.events.map(({ type, id, data }) => [type, id, data.reason]),
      [["failure", "end", "REASON_HISTORY_CHANGED"]],
    );
  }
});

test("ids from before the backup continue, and so do ids without a digest, unchecked", { timeout }, async () => {
  for (const [id, values] of [
    [ids[9], others],
    [ids[4], [...kept.slice(5), ...others]],
    [withoutDigests(ids[14] ?? ""), others.slice(5)],
    ["14", others.slice(5)],
  ] as const) {
    const reader = await open("end=20", id);
    await reader.ended;
    assert.deepEqual(reader.values, values, id);
  }
});

test("REST checks a read that asks for it", { timeout }, async () => {
  const get = (query = "") => fetch(`${url}/v1/streams/s/records${query}`, { headers: { origin: url } });
  const [good, bad] = [await get(links[0]), await get(links[1])];
  assert.equal(await good.text(), `${others.join("\n")}\n`);
  assert.deepEqual([bad.status, (await bad.json()).reason], [400, "REASON_HISTORY_CHANGED"]);
  assert.equal(await (await get("?format=text&from=19")).text(), "other9\n");
  for (const query of [
    "from=15&previous_digest=xyz",
    "from=15&previous_digest=00",
    `previous_digest=${"0".repeat(16)}`,
  ]) {
    assert.equal((await (await get(`?${query}`)).json()).detail.field, "previous_digest", query);
  }
});

test("Read, Tail and CommitCursor check a position that has a digest", { timeout }, async () => {
  const { services } = connect(url);
  const position = { stream: "s", start: { at: atOffset(15) }, previousDigest: lostDigest };
  const calls = [
    services.log.read(position),
    services.log
      .tail({ streams: [position] })
      [Symbol.asyncIterator]()
      .next(),
    services.consumers.commitCursor({ stream: "s", cursor: "c", offset: 15n, previousDigest: lostDigest }),
    readParts(services, { ...position, start: atOffset(15) }).next(),
  ];
  assert.deepEqual(await Promise.all(calls.map((call) => call.catch(reasonOf))), Array(4).fill("HISTORY_CHANGED"));
  assert.equal(await connect(url).stream("s").cursor("c").get(), undefined);
  await assert.rejects(services.log.read({ ...position, start: { at: atOffset(21) } }), /21/);
});

test("the client's readers fail", { timeout }, async () => {
  for (const [name, failure] of Object.entries(failures)) {
    await until(async () => (await Promise.race([failure, "pending"])) !== "pending");
    assert.equal(await failure, "HISTORY_CHANGED", name);
  }
});

test("read --follow and tail fail, and print none of the other records", { timeout }, async () => {
  for (const command of commands) {
    await until(() => /has lost records/.test(command.stderr()) || command.stdout().includes("other"));
    assert.doesNotMatch(command.stdout(), /other/);
    assert.equal((await command.ended).code, 1);
  }
});

test("a cursor keeps the digest of its position, until it is set", { timeout }, async () => {
  const tailrace = connect(url);
  const stream = tailrace.stream("s", { codec: text });
  for await (const { offset } of stream.read({ cursor: "kept" })) if (offset === 12) break;
  const { previousDigest } = (await stream.cursor("kept").find()) ?? {};
  assert.equal(previousDigest?.length, 8);
  await assert.rejects(stream.cursor("kept").commit(15, { previousDigest: lostDigest }), RequestError);
  await tailrace.services.consumers.setCursor({ stream: "s", cursor: "kept", offset: 12n });
  assert.deepEqual(Object.keys((await stream.cursor("kept").find()) ?? {}), ["offset", "streamId"]);
});

test("a reader fails at a cursor that has outlived its records, as after a recovery", { timeout }, async () => {
  const tailrace = connect(url);
  const { consumers } = tailrace.services;
  const { cursor } = await consumers.commitCursor({ stream: "s", cursor: "old", offset: 15n });
  const outlived = { ...cursor, previousDigest: lostDigest };
  Object.assign(consumers, {
    getCursor: async () => ({ cursor: outlived }),
    listCursors: async () => ({ cursors: [outlived], nextPageToken: "" }),
  });
  const options = { cursor: "old", signal: stop.signal };
  for (const reader of [tailrace.stream("s").read(options), tailrace.follow("s", options)]) {
    const read = async () => {
      for await (const { offset } of reader) if (offset >= 15) return offset;
      return undefined;
    };
    assert.equal(await read().catch(reasonOf), "HISTORY_CHANGED");
  }
});
