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
  ServerState,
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

test("the table tells a survivor from a voter on a new disk, and lists a voter that gossip doesn't know", () => {
  const voters = ["a", "b", "c"];
  const response = create(GetServersResponseSchema, {
    cluster: { voters, leaderless: 1n, leaderlessStreams: [{ name: "_meta", voters, replacedVoters: ["b"] }] },
    servers: ["a", "b"].map((id) => ({ id, state: ServerState.ALIVE, holds: 16n })),
  });
  const text = statusText(assemble([response], []), 0);
  assert.match(text, /3 nodes, 3 voters/);
  assert.deepEqual(text.trim().split("\n").slice(-3), [
    "a   -       voter  alive             0        16       -",
    "b   -       voter  alive (new disk)  unknown  unknown  unknown",
    "c   -       voter  not heard of      -        unknown  unknown",
  ]);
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
  assert.deepEqual(downgradeLines(["policy", "view"]), [
    'downgrade to 1e7a800: not possible, because the operation "view" was granted',
    'downgrade to 0.1.0: not possible, because an access policy was set, and the operation "view" was granted',
  ]);
  assert.deepEqual(downgradeLines(["policy", "later"]), [
    'downgrade to any release: not possible, because the feature "later" was used',
  ]);
  assert.match(downgradeLines(["level_1", "level_2"])[0] ?? "", /^downgrade to 5ff75ab: not possible/);
  assert.deepEqual(downgradeLines(["level_1", "level_2", "level_3"]), []);
});
