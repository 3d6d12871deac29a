import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { DataFolderError } from "../../model/disk-errors.ts";
import { type ReplicaId, replicaId } from "../../raft/types.ts";
import { replicaOf } from "../../replica/core-batch.ts";
import { encodeVoters } from "../../wire/checkpoint.ts";
import { checkSameCluster } from "./meta-rebuild.ts";

const replica = (node: string, disk: string, generation = 0): ReplicaId => replicaId(node, disk.repeat(32), generation);
const note = encodeVoters([replica("a", "1"), replica("b", "2"), replica("c", "3")].map(replicaOf));
const clusterId = "0123456789abcdef".repeat(2);

describe("a folder with an unreadable cluster id accepts the cluster that it finds", () => {
  const cases = [
    { what: "if it knows all voters", voters: [replica("a", "1"), replica("b", "2"), replica("c", "3")] },
    { what: "if it knows one voter, in an earlier generation", voters: [replica("b", "2", 4), replica("d", "4")] },
  ];
  for (const { what, voters } of cases) test(what, () => checkSameCluster([note], { clusterId, voters }));

  test("but not if the same node ids vote on other disks: the error names the cluster and a remedy", () => {
    const voters = [replica("a", "5"), replica("b", "6"), replica("c", "7")];
    assert.throws(
      () => checkSameCluster([note], { clusterId, voters }),
      (error) =>
        error instanceof DataFolderError &&
        /another cluster, (0123456789abcdef){2}: none of the voters .* \(a, b, c\) is a voter of that cluster$/.test(
          error.message,
        ) &&
        error.todo.startsWith("Set --seeds to nodes of this folder's cluster"),
    );
  });
});
