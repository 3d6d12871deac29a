import assert from "node:assert/strict";
import { test } from "node:test";
import { AdminContext, type AdminDependencies } from "../common/admin-context.ts";
import { checkPeerPorts } from "./access-preconditions.ts";

test("the open peer port of a voter that gossip has not met yet prevents the first policy", async () => {
  const meta = { log: { voters: ["a/01/0", "b/02/0"] } };
  const context = new AdminContext({
    driver: { options: { node: "a" }, core: { group: () => meta } },
    nodes: { members: () => [{ id: "a", state: "alive", isSelf: true }] },
    health: () => ({ kind: "serving" }),
    askHealthOf: async () => ({ kind: "serving", exposures: ["peers_without_certificates"] }),
  } as unknown as AdminDependencies);
  await assert.rejects(checkPeerPorts(context, "Cannot set the access policy"), /the peer port of b can/);
});
