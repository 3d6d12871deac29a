/**
 * The options of `startCluster` for nodes that are measured.
 * @module
 */
import * as path from "node:path";
import type { ClusterNode } from "../../test/support/cluster-node.ts";
import { repository } from "../../test/support/released.ts";

export const host = "127.0.0.1";
/** Enough for 100,000 streams after a crash. */
const startMaxMs = 600_000;
/** The resolution of measured start times. */
const pollMs = 50;

const measured = {
  program: programIn(repository),
  processOptions: ({ data }: ClusterNode) => ({ startMaxMs, pollMs, logFile: `${data}.log` }),
};

export const oneNode = { ...measured, nodes: ["alone"], standalone: true };
export const threeNodes = { ...measured, nodes: ["n1", "n2", "n3"] };

/** The command that runs the sources of a checkout. */
export function programIn(sources: string): string[] {
  return [process.execPath, path.join(sources, "src/cli/main.ts")];
}
