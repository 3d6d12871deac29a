/** Handshake and bootstrap messages survive a round trip, and invalid ones are rejected with the name of the field. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import {
  create,
  type DescMessage,
  fromBinary,
  type MessageInitShape,
  type MessageShape,
  toBinary,
} from "@bufbuild/protobuf";
import type { BootstrapMessage } from "../membership/bootstrap.ts";
import type { Handshake, HandshakeResponse, JoinResponse } from "../membership/types.ts";
import {
  AcquaintanceSchema,
  GreetingSchema,
  GreetResponseSchema,
  JoinResponseSchema,
  ProposeRequestSchema,
} from "../wire/gen/tailrace/peer/v1/peer_pb.ts";
import {
  handshakeMessage,
  handshakeResponse,
  joinResponse,
  proposeMessage,
  readHandshake,
  readHandshakeResponse,
  readJoinResponse,
  readPropose,
} from "./member-messages.ts";

function sent<D extends DescMessage>(schema: D, message: MessageInitShape<D>): MessageShape<D> {
  return fromBinary(schema, toBinary(schema, create(schema, message)));
}

const clusterId = "0190f3a2b7c47abc8def0123456789ab";
const replica = `a/${"0f".repeat(16)}/0`;
const handshake: Handshake = {
  node: "node-1",
  disk: "0f".repeat(16),
  instance: "1234",
  version: "1.2.3",
  clusterId,
  region: "fra",
  peerAddress: "[fd77::1]:8500",
  apiUrl: "http://10.0.0.1:8400",
  role: "observer",
  nowMicros: 2 ** 50,
  bootstrapExpect: 3,
  knownPeers: [{ node: "b", peerAddress: "b.internal:1" }],
};

describe("a round trip preserves", () => {
  test("a handshake and its response", () => {
    assert.deepEqual(readHandshake(sent(GreetingSchema, handshakeMessage(handshake))), handshake);
    const fresh: Handshake = { ...handshake, role: "voter", clusterId: "", knownPeers: [], bootstrapExpect: 0 };
    const answer: HandshakeResponse = {
      handshake: fresh,
      unreachable: "no",
      rejection: "two",
      original: "b:1",
      isLost: true,
    };
    assert.deepEqual(readHandshakeResponse(sent(GreetResponseSchema, handshakeResponse(answer))), answer);
  });

  const messages: readonly BootstrapMessage[] = [
    { kind: "propose", from: replica, proposal: { clusterId, replicas: [replica, `b/${"00".repeat(16)}/0`] } },
    { kind: "accepted", from: replica, clusterId },
    { kind: "refused", from: replica, clusterId, why: "it has data" },
  ];
  for (const message of messages) {
    test(`the bootstrap message "${message.kind}"`, () => {
      const request = sent(ProposeRequestSchema, proposeMessage(message, "a:1"));
      assert.deepEqual([readPropose(request), request.peerAddress], [message, "a:1"]);
    });
  }

  test("the response to a join, also with a voter that was standalone", () => {
    const firstBatch = { checkpoint: new Uint8Array([1, 2]), startOffset: 0, appendTimeMicros: 2 ** 51 };
    const answer: JoinResponse = { firstBatch, voters: [replica, `/${"ab".repeat(16)}/0`] };
    assert.deepEqual(readJoinResponse(sent(JoinResponseSchema, joinResponse(answer))), answer);
  });
});

describe("invalid messages are rejected:", () => {
  const handshakes = [
    { name: "nothing", greeting: undefined, why: /^Invalid greeting: it is missing$/ },
    {
      name: "another protocol",
      greeting: { protocol: 2 },
      why: /it uses version 2 of the peer protocol, but this node uses version 1$/,
    },
    { name: "an invalid node id", greeting: { nodeId: "a/b" }, why: /^Invalid greeting\.node_id: / },
    { name: "a name that is too long", greeting: { nodeId: "a".repeat(64) }, why: /^Invalid greeting\.node_id: / },
    { name: "no address", greeting: { peerAddress: "nowhere" }, why: /^Invalid greeting\.peer_address: / },
    {
      name: "an overlong field",
      greeting: { region: "r".repeat(256) },
      why: /^Invalid greeting: one of its fields is too long$/,
    },
  ];
  for (const { name, greeting: changes, why } of handshakes) {
    test(`${name}, as a handshake`, () => {
      const message = changes && create(GreetingSchema, { ...handshakeMessage(handshake), ...changes });
      assert.throws(() => readHandshake(message), { message: why });
    });
  }

  test("an overlong reason is truncated", () => {
    const why = "w".repeat(5_000);
    const answer = sent(
      GreetResponseSchema,
      handshakeResponse({ handshake, unreachable: why, rejection: why, original: why, isLost: false }),
    );
    const { unreachable, rejection, original } = readHandshakeResponse(answer);
    assert.deepEqual([unreachable, rejection, original], [why.slice(0, 1_000), why.slice(0, 1_000), ""]);
  });

  test("invalid known peers are dropped", () => {
    const acquaintances = [
      { nodeId: "", peerAddress: "b:1" },
      { nodeId: "b", peerAddress: "b" },
      { nodeId: "c", peerAddress: "c:1" },
    ];
    const { acquaintances: _, ...rest } = handshakeMessage(handshake);
    const message = create(GreetingSchema, {
      ...rest,
      acquaintances: acquaintances.map((one) => create(AcquaintanceSchema, one)),
    });
    assert.deepEqual(readHandshake(message).knownPeers, [{ node: "c", peerAddress: "c:1" }]);
  });

  const proposal = { clusterId, replicas: [replica] };
  const proposals: readonly {
    readonly name: string;
    readonly message: MessageInitShape<typeof ProposeRequestSchema>;
  }[] = [
    { name: "nothing", message: { from: replica } },
    { name: "from an invalid replica", message: { from: "a", kind: { case: "propose", value: proposal } } },
    {
      name: "with a generation that can't be stored",
      message: {
        from: replica,
        kind: { case: "propose", value: { clusterId, replicas: [`${replica.slice(0, -1)}4294967296`] } },
      },
    },
    {
      name: "with too many replicas",
      message: {
        from: replica,
        kind: {
          case: "propose",
          value: { clusterId, replicas: Array.from({ length: 13 }, (_, at) => `${at}/${"0f".repeat(16)}/0`) },
        },
      },
    },
    {
      name: "without replicas",
      message: { from: replica, kind: { case: "propose", value: { clusterId, replicas: [] } } },
    },
    {
      name: "with a duplicate replica",
      message: { from: replica, kind: { case: "propose", value: { clusterId, replicas: [replica, replica] } } },
    },
    {
      name: "without a cluster id",
      message: { from: replica, kind: { case: "propose", value: { ...proposal, clusterId: "x" } } },
    },
    { name: "accepted without a cluster id", message: { from: replica, kind: { case: "accepted", value: "" } } },
    { name: "rejected without a cluster id", message: { from: replica, kind: { case: "refused", value: {} } } },
  ];
  for (const { name, message } of proposals) {
    test(`a proposal ${name}`, () => {
      assert.throws(() => readPropose(create(ProposeRequestSchema, message)), { reason: "invalid_field" });
    });
  }
});
