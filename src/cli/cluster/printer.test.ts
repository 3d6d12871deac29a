import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { ClusterSchema, ServerHealth, ServerRole, ServerSchema } from "../../wire/gen/tailrace/v1/cluster_pb.ts";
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
