import type { Command } from "commander";
import { type Ended, exitCodeHelp } from "../options.ts";
import { addSettingFlags, settingsOf } from "../settings/flags.ts";

export function addServe(program: Command, ended: Ended): void {
  const command = program.command("serve").summary("run a node").description(description);
  addSettingFlags(command);
  command.addHelpText("after", examples).action(async () => {
    const settings = await settingsOf(command);
    const { serve } = await import("./serve.ts");
    ended(await serve(settings, () => settingsOf(command)));
  });
}

const description = [
  "Runs a node. It stores streams in a data folder and serves gRPC, gRPC-Web, Connect and REST on one port.",
  "",
  "SIGINT or SIGTERM stops the node cleanly. Another signal, at least a second later, ends it immediately; " +
    "acknowledged records are still safe. SIGUSR2 announces a stop: the node reports that it is not ready and " +
    "transfers its leadership, but keeps serving. SIGHUP reloads the --config file and applies its log level.",
  "",
  "The node logs to stdout: as text on a terminal, as JSON elsewhere. Log lines that can't be written are counted " +
    "in a metric. Sizes are given as 64MiB or 1000000, times as 90s, 12h or 7d.",
  "",
  'Flags override variables, which override the --config file. "tailrace config show" prints the result.',
].join("\n");

const examples = `
Examples:
  tailrace serve
  tailrace serve --data /var/lib/tailrace --listen 0.0.0.0:8400
  tailrace serve --config /etc/tailrace/tailrace.yaml
  tailrace serve --listen 10.0.0.1:8400 --peer-listen 10.0.0.1:8401 --seeds 10.0.0.2,10.0.0.3 --bootstrap-expect 3
  TAILRACE_LOG_LEVEL=debug tailrace serve --create-on-append off
${exitCodeHelp}`;
