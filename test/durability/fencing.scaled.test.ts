/**
 * Two writers on different protocols take over a stream from each other as fast as they can. Between two fences, the
 * log must contain only the records of the writer that set the earlier fence.
 */

import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import type { JsonObject } from "@bufbuild/protobuf";
import { fromBinary } from "@bufbuild/protobuf";
import { controlKinds } from "../../src/wire/control-kinds.ts";
import { RecordsSchema } from "../../src/wire/gen/tailrace/v1/record_pb.ts";
import { allCallers, type Caller } from "../protocols/support/callers.ts";
import { type RealNode, startRealNode } from "../protocols/support/real-node.ts";
import { runsOf, variantsOf } from "../support/long.ts";

const takeovers = runsOf(40);
const inFlight = 4;
const serialsMax = 200;
/** Number of rejections that each append loop accepts before it stops. */
const rejectionsEach = 4;
const protocols = ["gRPC", "gRPC-Web over HTTP/1.1", "JSON by fetch over HTTP/1.1"];
const kinds = { records: "BATCH_KIND_UNSPECIFIED", fence: "BATCH_KIND_FENCE" };

let node: RealNode;
let callers: Caller[] = [];
before(async () => {
  node = await startRealNode();
  callers = allCallers(node.url);
});
after(async () => {
  for (const caller of callers) caller.close();
  await node.close();
});

function callerOf(protocol: string): Caller {
  const caller = callers.find(({ name }) => name === protocol);
  assert.ok(caller, protocol);
  return caller;
}

const base64 = (text: string) => Buffer.from(text).toString("base64");

/** The responses that both writers got. */
interface Responses {
  readonly acknowledged: string[];
  readonly rejected: string[];
}

/** Repeatedly takes over the stream, and appends until it is fenced out. */
async function write(caller: Caller, stream: string, writer: string, responses: Responses): Promise<void> {
  for (let takeover = 0; takeover < takeovers; takeover++) {
    const token = `${writer}${takeover}`;
    const fenced = await caller.call("LogService/Fence", { stream, token: base64(token) });
    assert.equal(fenced.error, undefined);
    let serial = 0;
    const append = async () => {
      // `serialsMax` ends the loop for the last writer, which is never fenced out.
      for (let rejections = 0; rejections < rejectionsEach && serial < serialsMax;) {
        const value = `${token}/${serial++}`;
        const request = { stream, records: [{ value: base64(value) }], fence: base64(token) };
        const { error } = await caller.call("LogService/Append", request);
        if (error === undefined) responses.acknowledged.push(value);
        else {
          rejections += 1;
          responses.rejected.push(value);
          assert.equal(error.code, "failed_precondition");
          assert.ok(error.detail?.fence !== undefined, error.message);
          assert.notEqual(Buffer.from(error.detail.fence).toString(), token, "the error has the other writer's token");
        }
      }
    };
    await Promise.all(Array.from({ length: inFlight }, append));
  }
}

/** All batches in a stream's log: fences by their token, records by their value. */
async function readLog(caller: Caller, stream: string): Promise<{ fence?: string; value?: string }[]> {
  const found: { fence?: string; value?: string }[] = [];
  let lastIndex = -1;
  for (let offset = "0"; ;) {
    const request = { stream, start: { offset }, form: "FORM_STORED", maxBytes: 4 << 20 };
    const { answers, error } = await caller.call("LogService/Read", request);
    assert.equal(error, undefined);
    const [answer] = answers;
    assert.ok(answer);
    const batches = (answer["batches"] ?? []) as JsonObject[];
    for (const batch of batches) {
      const index = Number(batch["index"] ?? 0);
      if (index <= lastIndex) continue;
      lastIndex = index;
      const payload = new Uint8Array(Buffer.from(String(batch["payload"] ?? ""), "base64"));
      const kind = batch["kind"] ?? kinds.records;
      if (kind === kinds.fence) found.push({ fence: Buffer.from(controlKinds.fence.decode(payload)).toString() });
      if (kind !== kinds.records) continue;
      const { records } = fromBinary(RecordsSchema, payload);
      for (const { value } of records) found.push({ value: Buffer.from(value).toString() });
    }
    const next = String(answer["nextOffset"] ?? "0");
    if (next === String(answer["highWatermark"] ?? "0")) return found;
    offset = next;
  }
}

describe("two writers that fence each other out", () => {
  for (const [at, protocol] of variantsOf(protocols).entries()) {
    const other = protocols[(at + 1) % protocols.length] ?? protocol;
    test(`never append while the other holds the fence: ${protocol} against ${other}`, {
      timeout: 120_000,
    }, async () => {
      const stream = `raced/${at}`;
      await callerOf(protocol).call("StreamService/CreateStream", { name: stream });
      const responses: Responses = { acknowledged: [], rejected: [] };
      await Promise.all([
        write(callerOf(protocol), stream, "a", responses),
        write(callerOf(other), stream, "b", responses),
      ]);
      const log = await readLog(callerOf(protocol), stream);
      const fences = log.filter(({ fence }) => fence !== undefined);
      assert.equal(fences.length, 2 * takeovers);
      let holder: string | undefined;
      const there: string[] = [];
      for (const { fence, value } of log) {
        if (fence !== undefined) holder = fence;
        if (value === undefined) continue;
        assert.equal(value.split("/")[0], holder, `${value} was stored while ${holder} held the fence`);
        there.push(value);
      }
      assert.equal(new Set(there).size, there.length, "each value is stored once");
      assert.deepEqual(there.toSorted(), responses.acknowledged.toSorted());
      assert.ok(responses.rejected.length > takeovers && there.length > takeovers, "the writers raced");
      console.log(
        `fencing: ${there.length} appended in ${fences.length} takeovers, ${responses.rejected.length} fenced out`,
      );
    });
  }
});
