import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { KnownPeers, knownPeersMax } from "./known-peers.ts";
import type { Handshake } from "./types.ts";

function handshake(node: string, changes: Partial<Handshake> = {}): Handshake {
  return {
    node,
    disk: "d",
    instance: `${node} 1`,
    version: "1",
    clusterId: "",
    peerAddress: `${node}:1`,
    apiUrl: "",
    region: "",
    role: "voter",
    nowMicros: 0,
    bootstrapExpect: 3,
    knownPeers: [],
    ...changes,
  };
}

const names = (handshakes: readonly Handshake[]) => handshakes.map(({ node }) => node);

describe("known peers", () => {
  test("are present if they were reached recently, not if they only called this node", () => {
    const peers = new KnownPeers();
    peers.record(handshake("b"), 1_000, true);
    peers.record(handshake("a"), 2_000, true);
    peers.record(handshake("c"), 2_000, false);
    assert.deepEqual(names(peers.reached(2_000, 1_000)), ["a", "b"]);
    peers.record(handshake("b"), 3_000, false);
    assert.deepEqual(names(peers.reached(3_000, 1_000)), ["a"]);
    assert.deepEqual(names(peers.all()), ["b", "a", "c"]);
    // It has not been reached at its new address.
    peers.record(handshake("a", { peerAddress: "a:2" }), 3_000, false);
    assert.deepEqual(names(peers.reached(3_000, 1_000)), []);
  });

  test("count as changed if anything but their clock differs, or they are reached for the first time", () => {
    const peers = new KnownPeers();
    assert.equal(peers.record(handshake("a"), 1, false), true);
    assert.equal(peers.record(handshake("a", { nowMicros: 5 }), 2, false), false);
    assert.equal(peers.record(handshake("a"), 3, true), true);
    assert.equal(peers.record(handshake("a"), 4, true), false);
    assert.equal(peers.record(handshake("a", { clusterId: "x" }), 5, true), true);
  });

  test("have a rival if another process uses their node id at another address", () => {
    const peers = new KnownPeers();
    peers.record(handshake("a"), 1, true);
    assert.equal(peers.rivalOf(handshake("a")), undefined);
    assert.equal(peers.rivalOf(handshake("b")), undefined);
    assert.equal(peers.rivalOf(handshake("a", { instance: "a 2" })), undefined);
    const rival = peers.rivalOf(handshake("a", { instance: "a 2", peerAddress: "a:2" }));
    assert.equal(rival?.instance, "a 1");
  });

  test("are forgotten when there are too many, the one that was silent longest first", () => {
    const peers = new KnownPeers();
    for (let i = 0; i < knownPeersMax; i++) peers.record(handshake(`n${i}`), i, true);
    peers.record(handshake("n0"), 1_000, false);
    peers.record(handshake("new"), 1_000, false);
    assert.equal(peers.all().length, knownPeersMax);
    assert.equal(peers.get("n1"), undefined);
    assert.ok(peers.get("n0") && peers.get("new"));
  });
});
