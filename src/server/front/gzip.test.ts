import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { test } from "node:test";
import { gunzipSync } from "node:zlib";
import { stalledCall } from "../../../test/support/stalled-call.ts";
import { systemClock } from "../../host/clock.ts";
import { compressorsMax, inCompressorSlot } from "../../protocol/compressor.ts";
import { ResponseMemory } from "../service/response-memory.ts";
import { acceptsGzip, Gzip, responsesMax } from "./gzip.ts";

const text = Buffer.from(Array.from({ length: 40_000 }, (_, n) => `{"row":${n % 501},"n":${n}}`).join());
const short = text.subarray(0, 16 << 10);

function newGzip() {
  const responseMemory = new ResponseMemory(64 << 20, systemClock);
  const copied: number[] = [];
  return { responseMemory, copied, gzip: new Gzip({ responseMemory, allocated: (bytes) => copied.push(bytes) }) };
}

function callOf(client = "") {
  const call = stalledCall(client);
  Object.assign(call.channel.headers, { "accept-encoding": "gzip" });
  return call;
}

/** Returns a function that frees them. */
function occupySlots(count: number): () => void {
  let free = () => {};
  const freed = new Promise<void>((resolve) => {
    free = resolve;
  });
  for (let slot = 0; slot < count; slot++) void inCompressorSlot("", () => freed);
  return free;
}

const nextIteration = () => new Promise(setImmediate);

test("accept-encoding is read as RFC 9110 says", () => {
  const yes = ["gzip", "br, GZip ; Q=0.1", "x-gzip", "*", "identity, gzip", "identity;q=0, *", "*;q=0, gzip"];
  const no = [undefined, "", "br", "gzipped", "gzip;q=0.0", "*, gzip;q=0", "*;q=0", "gzip;q=0.5, identity", "gzip;q=x"];
  assert.deepEqual([...yes, ...no].filter(acceptsGzip), yes);
});

test("small and incompressible bodies are sent as they are, and a large one costs only a sample", async () => {
  const { gzip, copied } = newGzip();
  const noise = randomBytes(1 << 20);
  for (const parts of [[short.subarray(1)], [noise.subarray(0, 20_000)], [text.subarray(0, 100), noise]])
    assert.equal(await gzip.whole(callOf(), parts), undefined);
  assert.deepEqual(copied, [20_000]);
  assert.equal(await gzip.streamed(callOf(), noise), undefined);
  assert.ok(await gzip.whole(callOf(), [noise.subarray(0, 100_000), text]));
});

test("a streamed body has the same bytes however it is split", async () => {
  const newEncoder = (await newGzip().gzip.streamed(callOf(), text)) ?? assert.fail();
  for (const body of [text, text.subarray(0, 256 << 10)]) {
    const whole = await newEncoder()(body, true);
    assert.ok(gunzipSync(whole).equals(body));
    for (const size of [9_999, 128 << 10, 300_001]) {
      const [encode, output] = [newEncoder(), [] as Uint8Array[]];
      for (let at = 0; at <= body.length; at += size)
        output.push(await encode(body.subarray(at, at + size), at + size > body.length));
      assert.ok(Buffer.concat(output).equals(whole), `parts of ${size} bytes`);
    }
  }
});

test("the compressor and its output count in the call's reservation", async () => {
  const { gzip, responseMemory } = newGzip();
  const call = callOf();
  responseMemory.correct(call, text.length);
  const output = gzip.whole(call, [text]);
  await inCompressorSlot("", async () => assert.ok(responseMemory.bytes > 3 * text.length));
  const { buffer } = (await output) ?? assert.fail();
  assert.equal(responseMemory.bytes, text.length + buffer.byteLength);
  call.channel.destroy();
  assert.equal(responseMemory.bytes, 0);
});

test("the body of a cancelled call counts while it is queued, and is never read", async () => {
  const { gzip, responseMemory, copied } = newGzip();
  const free = occupySlots(compressorsMax);
  const call = callOf();
  responseMemory.correct(call, text.length);
  const output = gzip.whole(call, [text]);
  call.channel.destroy();
  await assert.rejects(output, { kind: "canceled" });
  const queuedBytes = responseMemory.bytes;
  free();
  await nextIteration();
  assert.deepEqual([queuedBytes, responseMemory.bytes, copied], [text.length, 0, []]);
});

test("a greedy client gets plain responses beyond its share, and others pass its queue", async () => {
  const { gzip } = newGzip();
  const free = occupySlots(compressorsMax - 1);
  const order: string[] = [];
  const send = async (client: string) => (await gzip.whole(callOf(client), [short])) && order.push(client);
  await Promise.all([...Array(responsesMax).fill("greedy"), "other"].map(send));
  free();
  assert.deepEqual([order.length, order.indexOf("other")], [0.75 * responsesMax + 1, 2]);
  assert.ok(await send("greedy"));
});

test("a streamed body keeps its place until its response ends", async () => {
  const { gzip } = newGzip();
  const calls = Array.from({ length: 0.75 * responsesMax }, () => callOf());
  for (const call of calls) await gzip.streamed(call, new Uint8Array(1));
  assert.equal(await gzip.whole(callOf(), [short]), undefined);
  calls[0]?.channel.destroy();
  assert.ok(await gzip.whole(callOf(), [short]));
});
