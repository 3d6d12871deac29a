/**
 * The advice for data that no other node can replace.
 * @module
 */
import { shellWord } from "../base/shell-word.ts";

/** Follows the advice to replace a folder with an empty one. */
export const keepFolderHint =
  'Keep the old folder: it may have records that the cluster lacks, such as streams with one replica. To copy them, see "Get streams from another folder" in docs/reference/data-folders.md';

/** @param node Omit it in the node's own messages. @param folder Undefined if it is not known. */
export function repairStep({
  node,
  folder,
}: {
  readonly node?: string | undefined;
  readonly folder?: string | undefined;
}): string {
  const command = folder ? `"tailrace repair ${shellWord(folder)}"` : '"tailrace repair DIR" on its data folder';
  return `stop ${node === undefined ? "the node" : `node ${node}`}, and run ${command}`;
}
