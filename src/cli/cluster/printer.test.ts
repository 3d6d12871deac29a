import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { assemble } from "../../cluster/diagnosis/overview.ts";
import {
  ClusterSchema,
  GetServersResponseSchema,
  ServerHealth,
  ServerRole,
  ServerSchema,
} from "../../wire/gen/tailrace/v1/cluster_pb.ts";
import { statusText } from "./printer.ts";

test("status doesn't show a node as up to date if no node can report its lag", () => {
  const servers = [
    { id: "voter", role: ServerRole.VOTER, health: ServerHealth.SERVING },
    { id: "observer", role: ServerRole.OBSERVER, health: ServerHealth.SERVING },
    { id: "starting", role: ServerRole.VOTER, health: ServerHealth.STARTING },
    { id: "silent", role: ServerRole.OBSERVER },
  ].map((server) => create(ServerSchema, server));
  const answered = new Set(["voter", "observer", "starting"]);
  const text = statusText({ cluster: create(ClusterSchema), servers, answered, unreached: [] }, 0);
  const rows = text.trim().split("\n").slice(-servers.length);
  assert.deepEqual(
    rows.map((row) => row.split(" ").at(-1)),
    ["-", "-", "unknown", "unknown"],
  );
});

function downgradeLines(blockedBy: string[] | undefined): readonly string[] {
  const cluster = blockedBy ? { downgrade: { version: "0.1.0", blockedBy } } : {};
  const text = statusText(assemble([create(GetServersResponseSchema, { cluster })], []), 0);
  return text.split("\n").filter((line) => line.startsWith("downgrade"));
}

test("the status names, for each release, the features that rule out a downgrade to it", () => {
  assert.deepEqual(downgradeLines(undefined), []);
  assert.deepEqual(downgradeLines([]), ["downgrade to 0.1.0: possible"]);
  assert.deepEqual(downgradeLines(["policy"]), ["downgrade to 0.1.0: not possible, because an access policy was set"]);
  assert.deepEqual(downgradeLines(["policy", "view", "later"]), [
    'downgrade to 6d80f5e: not possible, because the feature "later" was used',
    'downgrade to 1e7a800: not possible, because the operation "view" was granted, and the feature "later" was used',
    'downgrade to 0.1.0: not possible, because an access policy was set, and the operation "view" was granted, and the feature "later" was used',
  ]);
});
