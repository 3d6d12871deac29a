import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { WireType } from "@bufbuild/protobuf/wire";
import { payloadOf } from "../../test/support/streams.ts";
import { BatchKind } from "../model/batch.ts";
import { TailraceError } from "../model/errors.ts";
import { toBatchMessage } from "../wire/batch-message.ts";
import {
  Consistency,
  Form,
  type ReadRequest,
  ReadRequestSchema,
  ReadResponseSchema,
} from "../wire/gen/tailrace/v1/log_pb.ts";
import { NoResponseError, type PeerCallOptions } from "./peers.ts";
import { noHolder } from "./rejections.ts";
import { RemoteView } from "./remote-view.ts";
import { quickLimits, routeContext, ScriptedMembers } from "./testdata/scripted-route.ts";

const noLosses = {
  losses: 0,
  recordsLost: () => assert.fail("no records are lost"),
  pinned: <T>(work: Promise<T>) => work,
};
const label = { what: 'Cannot read stream "s"', stream: "s" };
/** A field of a later version. */
const later = [{ no: 100, wireType: WireType.Varint, data: Uint8Array.of(7) }];
const payload = payloadOf("a", "b", "c");
const stored = {
  kind: BatchKind.records,
  codec: 0,
  group: 7,
  term: 1,
  index: 3,
  baseOffset: 4,
  appendTimeMicros: 1,
  recordCount: 3,
  payloadBytes: payload.length,
  digest: new Uint8Array(32),
  header: new Uint8Array(0),
  payload,
};

/** A view of a stream on one other node, which answers with `responses` in order. */
function viewOf(...responses: Uint8Array[]) {
  const requests: ReadRequest[] = [];
  const scripted = routeContext({}, ["a"]);
  const call = async (_node: string, path: string, message: Uint8Array) => {
    assert.equal(path, "/tailrace.v1.LogService/Read");
    requests.push(fromBinary(ReadRequestSchema, message));
    return responses.shift() ?? assert.fail("too many requests");
  };
  return {
    requests,
    view: new RemoteView({ ...scripted, peers: { ...scripted.peers, call } }, { name: "s", id: 7 }, noLosses),
  };
}

function responseWith(logStart: number): Uint8Array {
  const batches = [toBatchMessage(stored, 1, 2, "recordBytes")];
  const ends = { streamId: 7n, nextOffset: 7n, logStart: BigInt(logStart), highWatermark: 9n, lagMs: 5 };
  return toBinary(
    ReadResponseSchema,
    Object.assign(create(ReadResponseSchema, { batches, ...ends }), { $unknown: later }),
  );
}

test("a read goes to the next node when the last one stops responding", async () => {
  const members = new ScriptedMembers();
  const scripted = routeContext({}, ["a", "b"], quickLimits, members);
  const asked: string[] = [];
  let isSilent = false;
  const call = (node: string, _path: string, _message: Uint8Array, { signal }: PeerCallOptions) => {
    asked.push(node);
    if (node === "b" || !isSilent) return Promise.resolve(responseWith(2));
    return new Promise<never>((_, reject) =>
      signal.addEventListener("abort", () => reject(new NoResponseError("cut"))),
    );
  };
  const context = { ...scripted, peers: { ...scripted.peers, call } };
  const view = new RemoteView(context, { name: "s", id: 7 }, noLosses);
  const read = { start: { at: "offset", offset: 5 }, maxBytes: 1000, controlBatches: false } as const;
  await view.read({ what: "Cannot read", stream: "s" }, read, { address: "" });
  isSilent = true;
  const next = view.read({ what: "Cannot read", stream: "s" }, read, { address: "" });
  members.fallSilent("a");
  assert.equal((await next).nextOffset, 7);
  assert.deepEqual(asked, ["a", "a", "b"]);
});

test("a read at another node pins its stream, so that the view outlasts the response", async () => {
  const scripted = routeContext({}, ["a"]);
  const context = { ...scripted, peers: { ...scripted.peers, call: async () => responseWith(2) } };
  let pins = 0;
  const pinned = <T>(work: Promise<T>) => {
    pins += 1;
    return work;
  };
  const view = new RemoteView(context, { name: "s", id: 7 }, { ...noLosses, pinned });
  await view.confirmAt("a", { requester: { address: "" }, timeoutMs: 1_000, signal: new AbortController().signal });
  assert.deepEqual([pins, view.seen?.highWatermark], [1, 9]);
});

test("a stream whose only replica is moving is read at its old node until the new one has it", async () => {
  let [placed, holder] = ["a", "a"];
  const scripted = routeContext({});
  const call = async (node: string) => (node === holder ? responseWith(2) : Promise.reject(noHolder(label)));
  const context = { ...scripted, holders: () => [placed], peers: { ...scripted.peers, call } };
  const view = new RemoteView(context, { name: "s", id: 7 }, noLosses);
  const request = { start: { at: "offset", offset: 5 }, maxBytes: 1000, controlBatches: false } as const;
  const read = async () => (await view.read(label, request, { address: "" })).nextOffset;

  assert.equal(await read(), 7);
  placed = "b";
  assert.equal(await read(), 7);
  holder = "b";
  assert.equal(await read(), 7);
});

test("a read that no node can serve fails with the archive's error, if a node reports one", async () => {
  const words = { what: "Cannot read", why: "an object is missing", todo: "Check the archive" };
  const lost = new TailraceError("damaged", words, { needsArchive: true });
  const late = new TailraceError("not_ready", words, { needsArchive: true });
  const lagging = new TailraceError("not_ready", { ...words, why: "this node lags" });
  for (const [expected, ...errors] of [
    [lost, lost, late],
    [lost, late, lost],
    [late, late, lagging],
  ]) {
    const view = new RemoteView(routeContext({}, ["a", "b"]), { name: "s", id: 7 }, noLosses);
    const asked = view.ask(label, () => Promise.reject(errors.shift()), { address: "" });
    await assert.rejects(asked, (error) => error === expected);
  }
});

describe("a read whose response can go to the client unchanged", () => {
  const message = create(ReadRequestSchema, {
    stream: "s",
    start: { at: { case: "beforeEnd", value: 4n } },
    maxRecords: 2,
    waitMs: 9_000,
    consistency: Consistency.LINEARIZABLE,
    atLeastOffset: 1n,
  });
  message.$unknown = later;
  const read = { start: { at: "offset", offset: 5 }, maxRecords: 2, maxBytes: 1000, controlBatches: false } as const;
  const forClient = { request: message, responseMaxBytes: 1000 };
  const ends = { nextOffset: 7, logStart: 2, highWatermark: 9, lagMs: 5 };
  const requester = { address: "" };

  test("forwards the client's request, and returns the response unchanged", async () => {
    const response = responseWith(2);
    const { view, requests } = viewOf(response);
    view.advance({ logStart: 0, highWatermark: 8 });
    assert.deepEqual(await view.read(label, { ...read, forClient }, requester), { batches: [], response, ...ends });
    assert.deepEqual([view.logStart, view.highWatermark, view.lagMs], [2, 9, 5]);
    const forwarded = create(ReadRequestSchema, {
      stream: "s",
      streamId: 7n,
      start: { at: { case: "offset", value: 5n } },
      maxRecords: 2,
      maxBytes: 1000,
      form: Form.UNSPECIFIED,
      atLeastOffset: 8n,
      waitMs: 1000,
    });
    forwarded.$unknown = later;
    assert.deepEqual(requests, [forwarded]);
  });

  for (const { why, responseMaxBytes, shownLogStart } of [
    { why: "is larger than the client accepts", responseMaxBytes: 50, shownLogStart: 2 },
    { why: "has an older log start than this node has shown", responseMaxBytes: 1000, shownLogStart: 3 },
  ]) {
    test(`decodes a response that ${why}`, async () => {
      const { view } = viewOf(responseWith(2));
      view.advance({ logStart: shownLogStart, highWatermark: 8 });
      const given = await view.read(label, { ...read, forClient: { request: message, responseMaxBytes } }, requester);
      const records = payloadOf("b", "c");
      const batch = { ...stored, baseOffset: 5, recordCount: 2, payloadBytes: records.length, payload: records };
      assert.deepEqual(given, { batches: [{ batch, skip: 0, take: 2 }], ...ends });
      assert.equal(view.logStart, shownLogStart);
    });
  }
});

test("the records of a long poll are served again for only a second, because a trim doesn't end the next poll", async (t) => {
  const scripted = routeContext({}, ["a"]);
  const bounds = toBinary(ReadResponseSchema, create(ReadResponseSchema, { nextOffset: 5n, highWatermark: 5n }));
  const news = { batches: [toBatchMessage(stored, 1, 2, "payload")], nextOffset: 7n, highWatermark: 7n };
  const responses = [
    bounds,
    toBinary(ReadResponseSchema, create(ReadResponseSchema, news)),
    new Promise<never>(() => {}),
  ];
  const call = async () => responses.shift() ?? Promise.reject(new Error("asked the other node"));
  let nowMs = 0;
  const context = {
    ...scripted,
    clock: { ...scripted.clock, monotonicMs: () => nowMs },
    peers: { ...scripted.peers, call },
  };
  const view = new RemoteView(context, { name: "s", id: 7 }, noLosses);
  await new Promise<void>((resolve) => t.after(view.watch(() => view.highWatermark === 7 && resolve())));
  const read = { start: { at: "offset", offset: 5 }, maxBytes: 1 << 20, controlBatches: false } as const;
  assert.equal((await view.read(label, read, { address: "" })).nextOffset, 7);
  nowMs = 1_001;
  await assert.rejects(view.read(label, read, { address: "" }), /asked the other node/);
});
