import assert from "node:assert/strict";
import { test } from "node:test";
import { create, toBinary } from "@bufbuild/protobuf";
import { systemClock } from "../host/clock.ts";
import { type Epochs, noEpochs } from "../model/epochs.ts";
import { CallRequestSchema, SessionRequestSchema } from "../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { epochsMessage } from "./epochs.ts";
import { helloMessage } from "./messages.ts";
import { peerCallKey } from "./peer-call.ts";
import { PeerSessions } from "./peer-service.ts";

const recovered = { held: 7, required: 7 };

/** Returns how a node answers a session and a Raft call of node d. */
function answersOf(own: Epochs, peer: Epochs): string[] {
  const options = { clock: systemClock, clusterId: "c", epochs: () => own, isLost: () => false, onProtocolError() {} };
  const sessions = new PeerSessions({ ...options, endLog: async () => 0 }, () => {
    throw new Error("admitted");
  });
  const hello = helloMessage("c", { from: "d", disk: "04", incarnation: 1, number: 1 }, peer);
  const first = toBinary(SessionRequestSchema, create(SessionRequestSchema, { hello }));
  const call = create(CallRequestSchema, { clusterId: "c", nodeId: "d", epochs: epochsMessage(peer) });
  const sender = peerCallKey.defaultValue;
  return [() => sessions.accept(first, {} as never, sender), () => sessions.service.call(call, sender)].map((send) => {
    try {
      return String(send());
    } catch (error) {
      return (error as Error).message.replace(/.*folder of /, "excluded: ");
    }
  });
}

test("a node rejects a folder that has missed a recovery", () => {
  assert.deepEqual(answersOf(recovered, { held: 6, required: 6 }), ["excluded: node d", "excluded: node d"]);
});

test("an excluded node rejects the nodes that have recovered", () => {
  assert.deepEqual(answersOf(noEpochs, recovered), ["excluded: this node", "excluded: this node"]);
});

test("an epoch excludes no folder until it is required", () => {
  assert.deepEqual(answersOf({ held: 7, required: 0 }, noEpochs), ["admitted", "admitted"]);
  assert.deepEqual(answersOf(recovered, { held: 7, required: 0 }), ["admitted", "admitted"]);
});
