import { type Command, InvalidArgumentError } from "commander";
import { subcommand } from "../common/declare.ts";
import { type Ended, parseCount, parseOffset } from "../common/options.ts";
import { addSettingFlags, settingsOf } from "../settings/flags.ts";

/** Enough for any experiment on one machine. */
const nodesMax = 25;

export function addServe(program: Command, ended: Ended): void {
  const command = subcommand(program, "serve", {
    summary: "run a node",
    description: `
      Runs a node. It stores streams in a data folder and serves gRPC, gRPC-Web, Connect, REST, Durable Streams and
      the console on one port.

      SIGINT or SIGTERM stops the node cleanly. Another signal, at least a second later, ends it immediately;
      acknowledged records are still safe. SIGUSR2 prepares for a stop: the node reports that it is not ready and
      moves its leadership and clients away, but serves. SIGHUP reloads the --config file and applies its log level.

      The node logs to stdout: as text on a terminal, and as JSON otherwise. The metric tailrace_lost_log_lines_total
      counts the log lines that could not be written.

      Flags override environment variables, which override the --config file. "tailrace config show" prints the result.
      Write sizes like 64MiB or 1000000, and times like 90s, 12h or 7d.`,
    examples: [
      "tailrace serve",
      "tailrace serve --data /var/lib/tailrace --listen 0.0.0.0:8400",
      "tailrace serve --config /etc/tailrace/tailrace.yaml",
      "tailrace serve --listen 10.0.0.1:8400 --peer-listen 10.0.0.1:8401 --seeds 10.0.0.2,10.0.0.3 --bootstrap-expect 3",
      "TAILRACE_LOG_LEVEL=debug tailrace serve --create-on-append off",
    ],
  });
  addSettingFlags(command);
  command.action(async () => {
    const settings = await settingsOf(command);
    const { serve } = await import("./serve.ts");
    ended(await serve(settings, () => settingsOf(command)));
  });
}

export function addDev(program: Command, ended: Ended): void {
  subcommand(program, "dev", {
    summary: "run a test cluster on this machine",
    description: `
      Runs a cluster of several processes on 127.0.0.1 until Ctrl-C.

      The nodes are called n1, n2 and so on. The command prints their addresses and their logs. A node that exits or is
      killed restarts after a second. The file n1.pid in the data folder contains the process id of n1.

      The peer port of a node is its API port plus 1: 8401 for n1, 8411 for n2.`,
    examples: [
      "tailrace dev",
      "tailrace dev --nodes 5 --data ./data/five",
      "tailrace dev --push",
      "tailrace dev --auth --data ./data/users",
      "tailrace dev --port 0 -- --log-level warn",
    ],
  })
    .argument("[serve-flag...]", "flags after -- are passed to tailrace serve on each node")
    .option("--nodes <n>", "number of nodes", parseNodes, 3)
    .option("--port <n>", "API port of n1; each further node adds 10; 0 picks free ports", parsePort, 8400)
    .option("--data <folder>", "data folder (default: a temporary folder, removed on exit)")
    .option("--auth", "require tokens, and give each user users/{sub}/*; keys and policy are kept in the data folder")
    .option("--push", "enable push, also to functions on this machine; the key is kept in the data folder")
    .action(async (serveFlags, options) => ended(await (await import("./dev.ts")).dev({ ...options, serveFlags })));
}

function parseNodes(text: string): number {
  const nodes = parseCount(text);
  if (nodes > nodesMax) throw new InvalidArgumentError(`Give 1 to ${nodesMax}.`);
  return nodes;
}

function parsePort(text: string): number {
  const port = parseOffset(text);
  // The ports of the last node must be valid too.
  if (port > 65_535 - 10 * nodesMax) throw new InvalidArgumentError(`Give a port below ${65_536 - 10 * nodesMax}.`);
  return port;
}
