import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { create, fromBinary, type MessageInitShape, toBinary } from "@bufbuild/protobuf";
import { Code, type ConnectError } from "@connectrpc/connect";
import { systemClock } from "../host/clock.ts";
import type { ResponseReader } from "../http/http2-client.ts";
import { withDetail } from "../protocol/errors.ts";
import { endStreamFrame, enveloped } from "../protocol/framing.ts";
import { Reason } from "../wire/gen/tailrace/v1/error_pb.ts";
import { AppendStreamRequestSchema, AppendStreamResponseSchema } from "../wire/gen/tailrace/v1/log_pb.ts";
import { ForwardedAppendStream } from "./forwarded-append-stream.ts";
import { PeerClient } from "./peer-client.ts";

/** An invalid position: valid ones are below 2^53. */
const tooLarge = 2n ** 60n;

/** An append stream to another node that the test scripts. */
class OtherNode {
  readonly appendStream: ForwardedAppendStream;
  /** Received requests: the values of `batch`, and the end. */
  readonly received: string[] = [];
  /** How many requests it accepts before its window is full. */
  windowRequests = Number.POSITIVE_INFINITY;
  #reader: ResponseReader | undefined;

  /** @param isWaiting There is no connection yet. */
  constructor({ isWaiting = false } = {}) {
    this.appendStream = new ForwardedAppendStream({
      client: new PeerClient(
        {
          close: () => {},
          request: (_method, _path, _headers, reader) => {
            this.#reader = reader;
            return {
              isWaiting,
              write: (chunk) => {
                const { batch, stream } = fromBinary(AppendStreamRequestSchema, chunk.subarray(5));
                this.received.push(`${stream}${batch.join()}`);
                this.windowRequests -= 1;
                return this.windowRequests > 0;
              },
              end: () => this.received.push("end"),
              consumed: () => {},
              flush: () => {},
              cancel: () => {},
            };
          },
        },
        systemClock,
      ),
      stream: { stream: "s", streamId: 7n },
      clock: systemClock,
      answerMaxMs: 10_000,
    });
  }

  get reader(): ResponseReader {
    return this.#reader ?? assert.fail("a request was made");
  }

  answer(appended: NonNullable<MessageInitShape<typeof AppendStreamResponseSchema>["appended"]>): void {
    const response = create(AppendStreamResponseSchema, { appended });
    this.reader.onData(enveloped(toBinary(AppendStreamResponseSchema, response)));
  }

  reject(error: ConnectError): void {
    this.reader.onData(endStreamFrame(error));
  }
}

const append = (node: OtherNode, value: number) => node.appendStream.append(Uint8Array.of(value), {});

test("appends are sent in order as the window allows, and the call ends after the last one", async () => {
  const node = new OtherNode();
  const answers = [1, 2, 3].map((value) => append(node, value));
  assert.deepEqual(node.received, []);
  node.windowRequests = 2;
  node.reader.onWritable();
  assert.deepEqual(node.received, ["s1", "2"]);
  node.appendStream.end();
  node.windowRequests = 2;
  node.reader.onWritable();
  node.reader.onWritable();
  assert.deepEqual(node.received, ["s1", "2", "3", "end"]);
  node.reader.onResponse(200, []);
  for (let streamId = 1n; streamId <= 3n; streamId++) node.answer({ streamId, duplicate: true });
  assert.deepEqual(
    (await Promise.all(answers)).map(({ streamId }) => streamId),
    [1, 2, 3],
  );
  await assert.rejects(append(node, 4), { name: "UnreachableError" });
});

describe("a call that fails", () => {
  const cases = [
    {
      name: "with a rejection: the later appends were not processed",
      fail: (node: OtherNode) =>
        node.reject(withDetail(Code.NotFound, "Cannot append: there is none", { reason: Reason.STREAM_NOT_FOUND })),
      errors: ["TailraceError", "UnreachableError"],
    },
    {
      name: "without a connection",
      fail: (node: OtherNode) =>
        node.reader.onFailure(Object.assign(new Error("gone"), { code: "ERR_HTTP2_GOAWAY_SESSION" })),
      errors: ["UnreachableError", "UnreachableError"],
    },
    {
      name: "in transit",
      fail: (node: OtherNode) => node.reader.onFailure(new Error("the connection ended")),
      errors: ["NoResponseError", "NoResponseError"],
    },
    {
      name: "because it ends before all responses have arrived",
      fail: (node: OtherNode) => node.reader.onData(endStreamFrame(undefined)),
      errors: ["NoResponseError", "NoResponseError"],
    },
    {
      name: "because its response is cut off",
      fail: (node: OtherNode) => node.reader.onEnd([]),
      errors: ["NoResponseError", "NoResponseError"],
    },
    {
      name: "because a response has an invalid position",
      fail: (node: OtherNode) => node.answer({ streamId: tooLarge }),
      errors: ["NoResponseError", "NoResponseError"],
    },
    {
      name: "because a rejection has an invalid position",
      fail: (node: OtherNode) =>
        node.reject(
          withDetail(Code.NotFound, "Cannot append: there is none", {
            reason: Reason.STREAM_NOT_FOUND,
            nextOffset: tooLarge,
          }),
        ),
      errors: ["NoResponseError", "NoResponseError"],
    },
  ];
  for (const { name, fail, errors } of cases) {
    test(name, async () => {
      const node = new OtherNode();
      const answers = [append(node, 1), append(node, 2)];
      node.reader.onWritable();
      fail(node);
      const outcomes = await Promise.allSettled(answers);
      assert.deepEqual(
        outcomes.map((outcome) => outcome.status === "rejected" && outcome.reason.name),
        errors,
      );
      assert.equal(node.appendStream.isOpen, false);
    });
  }
});

test("appends that were never sent can go to another node", async () => {
  for (const isWaiting of [true, false]) {
    const node = new OtherNode({ isWaiting });
    const appended = append(node, 1);
    node.appendStream.abandon();
    await assert.rejects(appended, { name: isWaiting ? "UnreachableError" : "NoResponseError" });
  }
});
