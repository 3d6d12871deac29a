import assert from "node:assert/strict";
import { test } from "node:test";
import { anyNode, nodeIdsIn, nodeUri, rolesIn, roleUri, speaksFor } from "./identity.ts";

test("the URIs of a certificate name its node and its roles", () => {
  const uris = [nodeUri("n1"), roleUri("admin"), roleUri("writer"), "spiffe://cluster/n2"];
  assert.deepEqual(uris.slice(0, 2), ["tailrace://node/n1", "tailrace://role/admin"]);
  assert.deepEqual(nodeIdsIn(uris), ["n1"]);
  assert.deepEqual(rolesIn(uris), ["admin", "writer"]);
});

test("a wildcard certificate is valid for every node, others only for one", () => {
  assert.deepEqual(nodeIdsIn([nodeUri(anyNode)]), ["*"]);
  assert.deepEqual([speaksFor(anyNode, "n1"), speaksFor("n1", "n1"), speaksFor("n1", "n2")], [true, true, false]);
  assert.deepEqual(rolesIn([roleUri("*")]), []);
});

test("URIs that only resemble ours name nothing", () => {
  const uris = ["tailrace://role/", "tailrace://role/admin/x", "tailrace://role/admin?", "xtailrace://role/admin"];
  assert.deepEqual(rolesIn(uris), []);
  assert.deepEqual(nodeIdsIn(["tailrace://node/a%20b", "tailrace://nodes/a"]), []);
});
