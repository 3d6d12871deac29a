/**
 * The systems that serve live answers.
 * @module
 */
import { startCluster } from "../../test/support/cluster.ts";
import { programIn, threeNodes } from "../cluster/setups.ts";
import type { FoundPrograms } from "../peers/programs.ts";
import { startElectric, startUrsulaNodes } from "../peers/web-servers.ts";
import { byClient, byDurableStreams, clientIn } from "./protocols.ts";
import type { Running } from "./steady.ts";

/** A checkout of tailrace. */
export interface Version {
  readonly name: string;
  readonly sources: string;
}

export interface Contender {
  readonly name: string;
  /** Its name in `--servers`. */
  readonly server: "durable-streams" | "client" | "electric" | "ursula";
  /** The protocol, for versions of tailrace. */
  readonly by?: string | undefined;
  start(nodes: number, folder: string): Promise<Running>;
}

export function contendersOf(
  versions: readonly Version[],
  { electric, ursula }: FoundPrograms,
): Record<Contender["server"], Contender[]> {
  return {
    "durable-streams": versions.map(({ name, sources }) => ({
      name,
      server: "durable-streams",
      by: "Durable Streams",
      start: async (count, folder) => overDurableStreams(await startNodes(programIn(sources), count, folder)),
    })),
    client: versions.map(({ name, sources }) => ({
      name,
      server: "client",
      by: "client",
      async start(count, folder) {
        const nodes = await startNodes(programIn(sources), count, folder);
        const urls = nodes.map(({ process }) => process.url);
        return { nodes, protocol: byClient(urls, await clientIn(sources)) };
      },
    })),
    electric: (electric ? [electric] : []).map((program) => ({
      name: program.name,
      server: "electric",
      start: async (_, folder) => overDurableStreams([await startElectric(program, folder)]),
    })),
    ursula: (ursula ? [ursula] : []).map((program) => ({
      name: program.name,
      server: "ursula",
      start: async (count, folder) => overDurableStreams(await startUrsulaNodes(program, folder, count)),
    })),
  };
}

export async function startNodes(program: readonly string[], count: number, folder: string) {
  const { nodes } = await startCluster({ ...threeNodes, program, nodes: count, standalone: count === 1, folder });
  return nodes.map((node) => ({ base: `${node.url}/v1/stream`, process: node }));
}

export function overDurableStreams(nodes: Running["nodes"]): Running {
  return { nodes, protocol: byDurableStreams(nodes.map(({ base }) => base)) };
}
