/** Appends that are stored once although the program that makes them is restarted. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { connect, RequestError, text } from "../../src/client/index.ts";
import { startTestNode, type TestNode } from "../protocols/support/test-node.ts";

let node: TestNode;
before(async () => {
  node = await startTestNode();
});
after(() => node.close());

/** Each call simulates another run of the program. */
async function appendOnce(stream: string, producer: string, sequence: number, ...values: string[]) {
  await using tailrace = connect(node.url);
  const records = values.map((value) => ({ value }));
  return await tailrace.stream(stream, { codec: text }).appendOnce(records, { producer, sequence });
}

async function valuesOf(stream: string): Promise<string[]> {
  const values: string[] = [];
  for await (const { value } of connect(node.url).stream(stream, { codec: text }).read()) values.push(value);
  return values;
}

test("a repeated append adds nothing, and gets the position of the first one", async () => {
  await appendOnce("repeated", "checkout", 0, "a");
  const first = await appendOnce("repeated", "checkout", 1, "b", "c");
  await appendOnce("repeated", "other", 0, "d");
  assert.deepEqual([first?.offset, first?.nextOffset], [1, 3]);
  assert.deepEqual(await appendOnce("repeated", "checkout", 1, "b", "c"), first);
  assert.deepEqual(await valuesOf("repeated"), ["a", "b", "c", "d"]);
});

test("an append that is repeated much later adds nothing, and has no position", async () => {
  const values = Array.from({ length: 70 }, (_, i) => `${i}`);
  for (const [sequence, value] of values.entries()) await appendOnce("late", "import", sequence, value);
  assert.equal(await appendOnce("late", "import", 0, "0"), undefined);
  assert.deepEqual(await valuesOf("late"), values);
});

test("an unknown producer gets an unknown outcome, and nothing is appended", async () => {
  await appendOnce("forgotten", "other", 0, "a");
  const error = await appendOnce("forgotten", "checkout", 17, "b").catch((why) => why);
  assert.ok(error instanceof RequestError);
  assert.deepEqual([error.conflict?.kind, error.nothingWritten], ["unknownProducer", false]);
  assert.match(error.message, /^Cannot tell whether stream "forgotten" has batch 17 of producer "checkout"/);
  assert.deepEqual(await valuesOf("forgotten"), ["a"]);
});

test("a sequence number that is skipped, or reused for a different number of records, is an error", async () => {
  await appendOnce("wrong", "checkout", 0, "a");
  await assert.rejects(appendOnce("wrong", "checkout", 2, "b"), {
    nothingWritten: true,
    message: /stream "wrong" expects sequence 1/,
  });
  await assert.rejects(appendOnce("wrong", "checkout", 0, "b", "c"), /a different batch 0 of this producer/);
  for (const name of ["", undefined as never])
    await assert.rejects(appendOnce("wrong", name, 0, "b"), /producer must be a non-empty string/);
  assert.deepEqual(await valuesOf("wrong"), ["a"]);
});
