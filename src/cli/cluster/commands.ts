/**
 * The flags and help of `tailrace cluster` and its subcommands. The implementation is imported when a command runs.
 * @module
 */
import type { Command } from "commander";
import { CommandError, exitCodes } from "../exit.ts";
import { type Ended, exitCodeHelp, serverOption } from "../options.ts";
import type { ClusterOptions, RecoverOptions, RemoveOptions, StatusOptions, TransferOptions } from "./cluster.ts";

export function addCluster(program: Command, ended: Ended): void {
  const cluster = program
    .command("cluster")
    .summary("show the nodes of a cluster, change voters and leaders")
    .description("Shows the nodes of a cluster, and changes its voters and leaders. Any node can be asked.")
    .addHelpText(
      "after",
      `
Examples:
  tailrace cluster status
  tailrace cluster status --watch
  tailrace cluster members
  tailrace cluster add n4
  tailrace cluster remove n2
  tailrace cluster transfer --from n2
${exitCodeHelp}`,
    );
  addStatus(cluster, ended);
  cluster
    .command("members")
    .summary("list the nodes and their addresses")
    .description("Lists the known nodes and their addresses. Nodes that left or died are listed for a day.")
    .addOption(serverOption())
    .option("--json", "print JSON, one object per line")
    .addHelpText("after", `\nExample:\n  tailrace cluster members --json | jq -r .apiUrl\n${exitCodeHelp}`)
    .action(async (options: ClusterOptions) => {
      const { clusterMembers } = await import("./cluster.ts");
      ended(await clusterMembers(options));
    });
  addTransfer(cluster, ended);
  cluster
    .command("add")
    .summary("make a node a voter")
    .description(
      [
        "Makes a node a voter: its vote counts, and streams can be placed on it.",
        "",
        "Nodes that join become voters automatically, up to --voters-wanted of serve. Use this command for more voters, and for a " +
          "node that was removed. The node must be up and have caught up with the cluster's own log.",
      ].join("\n"),
    )
    .argument("<node>", "id of the node")
    .addOption(serverOption())
    .option("--json", "print JSON")
    .addHelpText("after", `\nExample:\n  tailrace cluster add n4\n${exitCodeHelp}`)
    .action(async (node: string, options: ClusterOptions) => {
      const { addVoter } = await import("./cluster.ts");
      ended(await addVoter(node, options));
    });
  addRemove(cluster, ended);
  addRecover(cluster, ended);
}

function addStatus(cluster: Command, ended: Ended): void {
  cluster
    .command("status")
    .summary("show what is wrong with the cluster, and what to do")
    .description(
      [
        "Shows what is wrong with the cluster and what to do. Then it lists the nodes: how many streams each leads and holds, and " +
          "how far it is behind. The last line says whether the nodes can be downgraded to the previous release.",
        "",
        "It asks all nodes, because only the leader of a stream knows which nodes are behind. The exit code is 1 if there is a " +
          "problem, and 0 if there are only warnings.",
      ].join("\n"),
    )
    .addOption(serverOption())
    .option("--watch", "keep showing changes until Ctrl-C; if the node stops, another one is asked")
    .option("--json", "print JSON; with --watch, one object per line")
    .addHelpText(
      "after",
      `
Examples:
  tailrace cluster status
  tailrace cluster status --watch
  tailrace cluster status --json | jq -r '.findings[].what'
${exitCodeHelp}`,
    )
    .action(async (options: StatusOptions) => {
      const { clusterStatus } = await import("./cluster.ts");
      ended(await clusterStatus(options));
    });
}

function addTransfer(cluster: Command, ended: Ended): void {
  cluster
    .command("transfer")
    .summary("move leadership to other nodes")
    .description(
      [
        "Makes another node the leader of a stream, or of all streams that a node leads, or spreads leaders over all nodes.",
        "",
        "No data is moved, and appends wait for some milliseconds. The new leader is then the preferred one: after a restart " +
          "it leads the stream again. When nodes join or leave, leaders are spread evenly again.",
      ].join("\n"),
    )
    .argument("[stream]", "name of the stream; _meta is the cluster's own log")
    .option("--from <node>", "transfer all streams that this node leads")
    .option("--spread", "spread leaders evenly over all nodes")
    .option("--to <node>", "the new leader (default: the node that leads the fewest streams)")
    .addOption(serverOption())
    .option("--json", "print JSON")
    .addHelpText(
      "after",
      `
Examples:
  tailrace cluster transfer orders --to n2
  tailrace cluster transfer _meta
  tailrace cluster transfer --from n1
  tailrace cluster transfer --spread
${exitCodeHelp}`,
    )
    .action(async (stream: string | undefined, options: TransferOptions) => {
      const given = [stream !== undefined, options.from !== undefined, options.spread === true];
      if (given.filter(Boolean).length !== 1) {
        const message = "give exactly one of a stream, --from and --spread. Add --help for usage.";
        throw new CommandError(message, exitCodes.usage);
      }
      if (options.spread && options.to !== undefined) {
        throw new CommandError("--to can't be combined with --spread. Add --help for usage.", exitCodes.usage);
      }
      const { transferLeadership } = await import("./cluster.ts");
      ended(await transferLeadership({ ...options, ...(stream === undefined ? {} : { stream }) }));
    });
}

function addRemove(cluster: Command, ended: Ended): void {
  cluster
    .command("remove")
    .summary("remove a node from the voters")
    .description(
      [
        "Removes a node from the voters. Its streams are then moved to other nodes. Stop it when status shows that it is up and holds none.",
        "",
        "The node does not become a voter again until you run tailrace cluster add. The command is rejected if the remaining voters have no " +
          "majority that is up. It is also rejected, even with --force, if the node is down and no other node that is up has a " +
          "copy of one of its streams: start it first, or see tailrace cluster recover.",
      ].join("\n"),
    )
    .argument("<node>", "id of the node")
    .option("--force", "remove it even if a majority of the other voters is not up (see below)")
    .addOption(serverOption())
    .option("--json", "print JSON")
    .addHelpText(
      "after",
      `
Use --force for a node that is permanently lost while another node is down for a while. It does not help if a
majority of the voters is lost: then no change can be committed.

Examples:
  tailrace cluster remove n2
  tailrace cluster remove n2 --force
${exitCodeHelp}`,
    )
    .action(async (node: string, options: RemoveOptions) => {
      const { removeVoter } = await import("./cluster.ts");
      ended(await removeVoter(node, options));
    });
}

function addRecover(cluster: Command, ended: Ended): void {
  cluster
    .command("recover")
    .summary("recover streams after the disks of several nodes are lost")
    .description(
      [
        "Recovers streams that have permanently lost a majority of their copies. Each continues with the most complete copy that is " +
          "left. Records that only the lost disks had are lost.",
        "",
        "Name all nodes whose disks are lost. Without --accept-loss the command changes nothing: it lists the streams and what " +
          "may be lost.",
      ].join("\n"),
    )
    .argument("<nodes...>", "ids of the nodes whose disks are permanently lost")
    .option("--accept-loss", "recover the streams; the lost disks can't be used in this cluster again")
    .addOption(serverOption())
    .option("--json", "print JSON, one object per line")
    .addHelpText(
      "after",
      `
The command needs a leader of the cluster, so a majority of its voters must be up. Without one, see "tailrace repair --alone".
It is rejected while a named node answers with its data. It may be run again at any time. With --accept-loss the exit code is 1 if
a stream doesn't accept appends yet.

Named nodes that are down lose their votes. Start them with an empty data folder to use them again, then run "tailrace cluster
add". A node that already runs with an empty data folder stays a voter.

Examples:
  tailrace cluster recover n4 n5
  tailrace cluster recover n4 n5 --accept-loss
${exitCodeHelp}`,
    )
    .action(async (nodes: string[], options: RecoverOptions) => {
      const { recoverStreams } = await import("./cluster.ts");
      ended(await recoverStreams(nodes, options));
    });
}
