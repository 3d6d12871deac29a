/** reader.py reads a stream's whole history from a data folder and an archive, and from a backup's copy of it. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import { test } from "node:test";
import { Code } from "@connectrpc/connect";
import { hex } from "../../src/base/units.ts";
import { Form } from "../../src/wire/gen/tailrace/v1/log_pb.ts";
import { archiveAll, backUp, backupScene, filesIn, flipBit, run, runOk } from "../support/backups.ts";
import { until } from "../support/until.ts";
import { python, readByPage } from "./both-readers.ts";

const { newPath, startWithArchive } = backupScene();

test("reader.py and a node read the same history through a page, also from a backup's copy", python, async () => {
  const [archive, place] = [newPath(), newPath()];
  const node = await startWithArchive(archive);
  const { streams, log } = node.client.services;
  // Two records fill a segment, and 128 pieces a page.
  const [records, logStart] = [2 * 134, 3n];
  await streams.createStream({ name: "s", settings: { segmentMaxBytes: 1n << 20n } });
  for (let i = 0; i < records; i++) await node.client.stream("s").append(new Uint8Array(1 << 19).fill(i));
  await archiveAll(node.client, "s");
  const described = async () => (await streams.getStream({ name: "s" })).stream;
  await streams.trimStream({ name: "s", logStart });
  await until(async () => ((await described())?.archive?.startIndex ?? 0n) > 0n);

  const served: string[] = [];
  const follow = {
    stream: "s",
    start: { at: { case: "offset", value: logStart } },
    endOffset: BigInt(records),
  } as const;
  for await (const { frame } of log.tail({ streams: [follow], form: Form.STORED })) {
    if (frame.case === "end") break;
    if (frame.case === "batch") served.push(hex(frame.value.header.subarray(96)));
  }
  const [{ streamId }] = (await backUp(node, place)).streams;
  const noPage = streams.readLog({ name: "s", startIndex: 0n, endIndex: 9n, pageLevel: 1 });
  await assert.rejects(noPage, { code: Code.OutOfRange });
  const [page = ""] = filesIn(place).filter((file) => file.endsWith(".page"));
  flipBit(page);
  assert.match((await run("", ["restore", place, newPath()])).stderr, /in the archive, offsets 3 to 255 are damaged/);
  assert.equal((await backUp(node, place)).copiedBytes, fs.statSync(page).size);
  await node.end("SIGTERM");

  const restored = newPath();
  await runOk("", ["restore", place, restored]);
  for (const [data, store] of [
    [node.data, archive],
    [restored, place],
  ] as const) {
    const { errors, summary, batches } = readByPage(data, store);
    const read = batches.filter(({ group }) => group === streamId).map(({ digest }) => digest);
    const first = read.indexOf(served[0] ?? "");
    assert.deepEqual([errors, summary.pages, read.slice(first, first + served.length)], [[], 1, served]);
  }
  assert.ok(served.length > records);
});
