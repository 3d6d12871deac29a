import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import { pino } from "pino";
import { NotReachedError } from "../base/http2-errors.ts";
import { CallEndedError, type ErrorFacts, type Reason, TailraceError } from "../model/errors.ts";
import { detailOf, errorMapper, reasons, withDetail } from "../protocol/errors.ts";
import { NoResponseError, UnreachableError } from "../routing/peers.ts";
import { builtInSettings } from "../stream/settings.ts";
import { ErrorDetailSchema, Fate } from "../wire/gen/tailrace/v1/error_pb.ts";
import { forwardedError } from "./forwarded-errors.ts";

const map = errorMapper(pino({ level: "silent" }), 1 << 20);
const words = { what: 'Cannot append to stream "s"', why: "there is a reason: this one", todo: "Do something" };
const facts: ErrorFacts = {
  stream: "s",
  streamId: 7,
  logStart: 1,
  nextOffset: 9,
  field: "batch",
  retryAfterMs: 200,
  limit: { name: "batch_max_bytes", value: 100, actual: 101 },
  settings: { ...builtInSettings, version: 4 },
  producer: { id: new Uint8Array(16).fill(1), epoch: 2, sequence: 3 },
  fence: Uint8Array.of(1, 2),
  writerSequence: Uint8Array.of(3),
  closeReason: "stopped",
  needsArchive: true,
  leader: { nodeId: "b", url: "http://b:8400" },
};

describe("a rejection by another node", () => {
  for (const reason of Object.keys(reasons) as Reason[]) {
    test(`is passed on unchanged: ${reason}`, () => {
      for (const fate of ["nothing_written", "unknown"] as const) {
        const there = map(new TailraceError(reason, words, { ...facts, fate }), { callId: "there", rpc: "r", fate });
        const here = forwardedError(there);
        assert.ok(here instanceof TailraceError);
        assert.deepEqual([here.reason, here.facts.fate, here.todo], [reason, fate, words.todo]);
        const passedOn = map(here, { callId: "here", rpc: "r", fate: "unknown" });
        assert.deepEqual([passedOn.code, passedOn.rawMessage], [there.code, there.rawMessage]);
        assert.deepEqual({ ...detailOf(passedOn), requestId: "" }, { ...detailOf(there), requestId: "" });
        assert.equal(detailOf(passedOn)?.requestId, "here");
      }
    });
  }

  test("keeps the fields of a newer version, takes new facts, and describes this node's call", () => {
    const known = { reason: reasons.past_end, nextOffset: 9n };
    const $unknown = [{ no: 999, wireType: 0, data: Uint8Array.of(7) }];
    const sent = create(ErrorDetailSchema, { ...known, logStart: 1n, requestNumber: 3n, fate: Fate.UNKNOWN });
    const here = forwardedError(withDetail(Code.OutOfRange, "what: why", { ...sent, $unknown }));
    assert.ok(here instanceof TailraceError);
    const passedOn = detailOf(map(here.withFacts({ logStart: 0 }), { callId: "here", rpc: "r" }));
    assert.deepEqual(
      { ...passedOn },
      { ...create(ErrorDetailSchema, { ...known, logStart: 0n, requestId: "here" }), $unknown },
    );
  });

  test("because of an internal error is passed on unchanged", () => {
    const fault = withDetail(Code.Internal, "Internal error in call x", { fate: Fate.NOTHING_WRITTEN, requestId: "x" });
    assert.equal(forwardedError(fault), fault);
  });
});

test("an older node that doesn't know the call rejects it", () => {
  const error = forwardedError(new ConnectError("This is the port for other nodes", Code.Unimplemented));
  assert.ok(error instanceof TailraceError);
  assert.deepEqual([error.reason, error.todo], ["cluster_refused", "Upgrade all nodes of the cluster, then try again"]);
});

describe("a call to another node without a response", () => {
  const cut = new Error("it was cut");
  const cases = [
    { name: "was never sent", error: ConnectError.from(new NotReachedError("refused", true)), is: UnreachableError },
    { name: "broke", error: ConnectError.from(cut), is: NoResponseError },
    {
      name: "timed out on this node",
      error: new ConnectError("late", Code.DeadlineExceeded),
      is: NoResponseError,
    },
    {
      name: "timed out on the other node",
      error: map(new CallEndedError("deadline"), { callId: "there", rpc: "r", fate: "unknown" }),
      is: NoResponseError,
    },
    {
      name: "hit a disk failure on the other node",
      error: withDetail(Code.Internal, "The node's disk failed", { fate: Fate.UNKNOWN }),
      is: NoResponseError,
    },
  ];
  for (const { name, error, is } of cases) {
    test(`${name}: ${is.name}`, () => {
      assert.ok(forwardedError(error) instanceof is);
    });
  }
});
