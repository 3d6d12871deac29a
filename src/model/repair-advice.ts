/**
 * The advice for corrupt data that no other node can replace.
 * @module
 */
import { shellWord } from "../base/shell-word.ts";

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
