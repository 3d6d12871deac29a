/**
 * Reads the advice about a data folder that a node, the status or a command has printed.
 * @module
 */

export type Remedy = "repair" | "empty folder";

/**
 * The first remedy whose condition holds. Last resorts, which begin with "Only if", are not remedies.
 * @param isReplaceable The cluster has a leader, and a majority without this node.
 */
export function remedyIn(advice: string, isReplaceable: boolean): Remedy | undefined {
  for (const sentence of advice.split(/\.\s+/)) {
    if (sentence.startsWith("Only if")) continue;
    // If `verify` finds corruption, it names `repair`.
    for (const [words] of sentence.matchAll(/"tailrace (repair|verify)|an empty (one|folder|data folder)/g)) {
      if (words.includes("tailrace")) return "repair";
      if (isReplaceable) return "empty folder";
    }
  }
  return undefined;
}
