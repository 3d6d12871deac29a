import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { BatchKind } from "../model/batch.ts";
import type { Batch, FollowerMessage, LeaderMessage } from "../raft/types.ts";
import { SimRandom } from "../sim/common/random.ts";
import { SessionRequestSchema, SessionResponseSchema } from "../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { toPosition } from "../wire/position.ts";
import { followerMessage, leaderMessage, readFollowerMessage, readLeaderMessage } from "./messages.ts";
import { decodeRequest, decodeResponse, encodeRequest, encodeResponse } from "./session-codec.ts";

const digest = new Uint8Array(32);
const batchOf = (bytes: Uint8Array): Batch => ({ index: 1, term: 1, digest, kind: BatchKind.records, bytes });

function generator(seed: number) {
  const random = new SimRandom(seed);
  const n = () => (random.chance(0.2) ? 0 : 2 ** random.between(1, 53) - random.between(1, 2));
  const some = <T>(make: () => T[]) => [...make(), ...make()].filter(() => random.chance(0.4));
  const batches = () => some(() => [batchOf(new Uint8Array(random.skewed(0, 20_000)).fill(seed))]);
  return {
    receipt: n(),
    piece: random.chance(0.2) ? { group: 1n, offset: 2, size: 300, bytes: digest } : undefined,
    ofFollower: some<FollowerMessage>(() => [
      { kind: "ack", group: n(), term: n(), durable: n(), credit: n(), isUnread: random.chance(0.5) },
      { kind: "unfetch", group: n(), term: n() },
      { kind: "heartbeatResponse", n: n() },
    ]),
    ofLeader: some<LeaderMessage>(() => [
      { kind: "commit", group: n(), term: n(), commit: n(), lagMs: n() % 2 },
      { kind: "batches", group: n(), term: n(), id: n(), commit: n(), batches: batches() },
      { kind: "commit", group: n(), term: n(), commit: n() },
      { kind: "gone", group: n() },
      { kind: "heartbeat", n: n(), lastAcked: n() },
    ]),
    /** A changed byte, a truncation, and an unknown field. */
    variants: (bytes: Uint8Array) => {
      const at = random.skewed(0, bytes.length);
      const changed = bytes.slice().fill(random.between(0, 255), at, at + 1);
      return [changed, bytes.subarray(0, at), Uint8Array.from([0x78, 1, ...bytes])];
    },
  };
}

function orRejected<T>(decode: () => T): T | undefined {
  try {
    return decode();
  } catch {
    return undefined;
  }
}

/** The generated code lets a field run past the end of its nested message, so it rejects less. */
function assertAgrees(direct: () => { messages: unknown; receipt: number }, generated: () => unknown, seed: number) {
  const read = orRejected(direct);
  if (read) assert.deepEqual([read.messages, read.receipt], orRejected(generated), `seed ${seed}`);
}

describe("the codec of sessions agrees with the generated code", () => {
  test("on requests", () => {
    for (let seed = 0; seed < 1000; seed++) {
      const { ofFollower: messages, receipt, variants } = generator(seed);
      const atReserve = seed % 3 === 0;
      const bytes = encodeRequest(messages, receipt, atReserve);
      const request = { messages: messages.map(followerMessage), receipt: BigInt(receipt), atReserve };
      assert.deepEqual(bytes, toBinary(SessionRequestSchema, create(SessionRequestSchema, request)));
      const read = decodeRequest(bytes);
      assert.deepEqual([read.messages, read.receipt, read.atReserve], [messages, receipt, atReserve]);
      for (const variant of variants(bytes)) {
        const generated = () => {
          const { messages, receipt } = fromBinary(SessionRequestSchema, variant);
          return [messages.map(readFollowerMessage), toPosition(receipt, "receipt")];
        };
        assertAgrees(() => decodeRequest(variant), generated, seed);
      }
    }
  });

  test("on responses", () => {
    for (let seed = 0; seed < 1000; seed++) {
      const { ofLeader: messages, piece, receipt, variants } = generator(seed);
      const bytes = encodeResponse(messages, piece, receipt);
      const sent = messages.map((message) => leaderMessage(message));
      const response = create(SessionResponseSchema, {
        messages: sent,
        ...(piece && { piece }),
        receipt: BigInt(receipt),
      });
      assert.deepEqual(bytes, toBinary(SessionResponseSchema, response));
      const read = decodeResponse(bytes, { batchOf });
      assert.deepEqual([read.messages, read.piece, read.receipt], [messages, response.piece, receipt]);
      for (const variant of variants(bytes)) {
        const generated = () => {
          const { messages, receipt } = fromBinary(SessionResponseSchema, variant);
          return [messages.map((message) => readLeaderMessage(message, batchOf)), toPosition(receipt, "receipt")];
        };
        assertAgrees(() => decodeResponse(variant, { batchOf }), generated, seed);
      }
    }
  });
});
