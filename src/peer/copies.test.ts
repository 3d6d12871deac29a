import assert from "node:assert/strict";
import { test } from "node:test";
import { createRouterTransport } from "@connectrpc/connect";
import { PeerService } from "../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { askCopies, askDisk, copiesService } from "./copies.ts";

test("a response counts only if it comes from the node that was asked", async () => {
  const copy = { group: 1, replica: "new/disk/0", voters: ["new/disk/0"], term: 2, endIndex: 3, endOffset: 2 };
  const copies = [{ ...copy, isLed: true }];
  const service = copiesService(async () => ({ disk: "new/disk", copies }));
  const transport = createRouterTransport(({ service: serve }) => void serve(PeerService, service));
  assert.deepEqual(await askCopies(transport, "cluster", "new", []), { disk: "new/disk", copies });
  assert.equal(await askDisk(transport, "cluster", "new"), "new/disk");
  // The old node has lost its disk, and a new node has its address now.
  assert.equal(await askCopies(transport, "cluster", "old", []), undefined);
  assert.equal(await askDisk(transport, "cluster", "old"), undefined);
});
