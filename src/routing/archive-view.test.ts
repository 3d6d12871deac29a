import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { ArchiveNodeSchema, ArchiveStanding } from "../wire/gen/tailrace/v1/archive_pb.ts";
import { checkAdoptable, checkClaimIsShared } from "./archive-view.ts";

const { OWNED, ADOPTABLE } = ArchiveStanding;
const node = (nodeId: string, standing: ArchiveStanding, location = "s3://bucket/a") =>
  create(ArchiveNodeSchema, { nodeId, standing, location });

test("an archive can be adopted if all nodes have its location, however they write its slashes", () => {
  checkAdoptable(node("a", ADOPTABLE), [node("b", ADOPTABLE, "s3://bucket//a/")], "Cannot adopt");
  assert.throws(
    () => checkAdoptable(node("a", ADOPTABLE), [node("b", ADOPTABLE, "s3://bucket/b")], "Cannot adopt"),
    /node a has another location than node b/,
  );
});

test("one location that is two places can't be adopted twice, and the first adoption names the other node", () => {
  assert.throws(() => checkClaimIsShared([node("b", ADOPTABLE), node("c", OWNED)], "Cannot"), /not visible to node b$/);
  assert.throws(
    () => checkAdoptable(node("b", ADOPTABLE), [node("a", OWNED)], "Cannot"),
    /another location than node a/,
  );
});
