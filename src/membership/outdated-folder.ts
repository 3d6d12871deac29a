import { shellWord } from "../base/shell-word.ts";
import { DataFolderError } from "../model/disk-errors.ts";
import { keepFolderHint } from "../model/repair-advice.ts";
import type { NodeId } from "../raft/types.ts";

/** The error for a folder that dates from when its node was the only voter. */
export function outdatedError(
  { folder, nodeId }: { folder: string; nodeId: NodeId },
  accordingTo: NodeId,
): DataFolderError {
  if (accordingTo === "") {
    return new DataFolderError(
      `The data folder ${folder} is an old copy, such as a disk snapshot: it belongs to the only voter, but lacks data that another node has`,
      'Stop all nodes, keep their folders, and continue with the most complete one: see "A majority is lost" in docs/reference/cluster-recovery.md',
    );
  }
  return new DataFolderError(
    `The data folder ${folder} is an old copy, such as a disk snapshot: it has this node as the only voter, but node "${accordingTo}" knows of later voters`,
    `Move the folder away, and start the node with an empty folder, --node-id ${nodeId} and the other nodes as --seeds. ` +
      'It then copies their data, and "tailrace cluster status" says whether anything is left to do. ' +
      `${keepFolderHint}. ` +
      `Only if all other disks are lost, run "tailrace repair ${shellWord(folder)} --alone" to start a new cluster from this folder`,
  );
}
