import assert from "node:assert/strict";
import { test } from "node:test";
import type { Transports } from "../../peer/transports.ts";
import { OtherNodes } from "./other-nodes.ts";

test("a node that gossip has not met yet is asked at the address of its handshake", async () => {
  const others = new OtherNodes({
    random: () => 0,
    membership: { members: () => [], peerAddressOf: (node) => (node === "b" ? "b:8401" : undefined) },
    transports: { to: (address: string) => address } as unknown as Transports,
    certificates: undefined,
    isBlocked: () => false,
  });
  const addressOf = (node: string) => others.ask(node, async (transport) => transport);
  assert.deepEqual([await addressOf("b"), await addressOf("c")], ["b:8401", undefined]);
});
