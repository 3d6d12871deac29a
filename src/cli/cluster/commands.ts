import { type Command, Option } from "commander";
import { clientCommand, subcommand } from "../common/declare.ts";
import { CommandError, exitCodes } from "../common/exit.ts";
import type { Ended } from "../common/options.ts";
import { planOption, savePlanOption } from "../common/options.ts";

const load = () => import("./cluster.ts");

export function addCluster(program: Command, ended: Ended): void {
  const cluster = subcommand(program, "cluster", {
    summary: "show the nodes of a cluster, and change its voters and leaders",
    description: "Shows the nodes of a cluster, and changes its voters and leaders. --server may name any node.",
    examples: [
      "tailrace cluster status",
      "tailrace cluster status --watch",
      "tailrace cluster members",
      "tailrace cluster add n4",
      "tailrace cluster remove n2",
      "tailrace cluster transfer --from n2",
    ],
  });

  clientCommand(cluster, "status", {
    summary: "show the health of the cluster, and how to fix problems",
    description: `
      Shows the problems of the cluster, and how to fix them. Then it lists each node with its lag, and with the number
      of streams that it leads and holds. The last line says whether the nodes can be downgraded to the previous release.

      The command queries all nodes, because only the leader of a stream knows which followers lag. The exit code is 1 if
      there is a problem, and 0 if there are only warnings. With --strict it is 0 only if nothing is wrong.`,
    examples: [
      "tailrace cluster status",
      "tailrace cluster status --watch",
      "tailrace cluster status --strict",
      "tailrace cluster status --json | jq -r '.findings[].what'",
    ],
  })
    .option("--watch", "keep updating until Ctrl-C; switches to another node if this one stops")
    .addOption(new Option("--strict", "exit with 1 on warnings too, such as a voter that is down").conflicts("watch"))
    .option("--json", "print JSON; with --watch, one object per line")
    .action(async (options) => ended(await (await load()).clusterStatus(options)));

  clientCommand(cluster, "members", {
    summary: "list the nodes and their addresses",
    description: "Lists the known nodes and their addresses. Nodes that left or died are listed for a day.",
    examples: ["tailrace cluster members --json | jq -r .apiUrl"],
  })
    .option("--json", "print one JSON object for each node")
    .action(async (options) => (await load()).clusterMembers(options));

  clientCommand(cluster, "transfer", {
    summary: "move leadership to other nodes",
    description: `
      Transfers the leadership of one stream, or of all streams that a node leads, or spreads leaders over all nodes.

      No data is moved, and appends pause for a few milliseconds. The new leader becomes the preferred leader: it leads
      the stream again after a restart. When nodes join or leave, leaders are spread evenly again.`,
    examples: [
      "tailrace cluster transfer orders --to n2",
      "tailrace cluster transfer _meta",
      "tailrace cluster transfer --from n1",
      "tailrace cluster transfer --spread",
    ],
  })
    .argument("[stream]", "name of the stream; _meta is the cluster's metadata log")
    .option("--from <node>", "transfer all streams that this node leads")
    .option("--spread", "spread leaders evenly over all nodes")
    .option("--to <node>", "the new leader (default: the node that leads the fewest streams)")
    .option("--json", "print JSON")
    .action(async (stream, options) => {
      if ([stream, options.from, options.spread].filter((given) => given !== undefined).length !== 1) {
        const message = "give exactly one of a stream, --from and --spread. Add --help for usage.";
        throw new CommandError(message, exitCodes.usage);
      }
      if (options.spread && options.to !== undefined) {
        throw new CommandError("--to can't be combined with --spread. Add --help for usage.", exitCodes.usage);
      }
      ended(await (await load()).transferLeadership(stream, options));
    });

  clientCommand(cluster, "add", {
    summary: "make a node a voter",
    description: `
      Makes a node a voter: it takes part in elections, and streams can be placed on it.

      Nodes that join become voters automatically, up to the number in --voters-wanted of "tailrace serve". Use this
      command to exceed that number, or to bring back a removed node. The node must be up, and must have caught up with
      the cluster's metadata log.`,
    examples: ["tailrace cluster add n4"],
  })
    .argument("<node>", "id of the node")
    .option("--json", "print JSON")
    .action(async (node, options) => (await load()).addVoter(node, options));

  clientCommand(cluster, "remove", {
    summary: "remove a node from the voters",
    description: `
      Removes a node from the voters. Its streams then move to other nodes. Stop the node once "tailrace cluster status"
      shows that it is up and holds no streams. It does not become a voter again until you run "tailrace cluster add".

      The command is rejected unless a majority of the remaining voters is up. Even with --force, it is rejected if the
      node is down and one of its streams has no copy on a running node. In that case, start the node first, or see
      "tailrace cluster recover".`,
    notes: `
Use --force to remove a permanently lost node while another node is temporarily down. It does not help if a
majority of the voters is lost, because then no change can be committed.
`,
    examples: ["tailrace cluster remove n2", "tailrace cluster remove n2 --force"],
  })
    .argument("<node>", "id of the node")
    .option("--force", "remove the node even if no majority of the other voters is up (see below)")
    .option("--json", "print JSON")
    .action(async (node, options) => (await load()).removeVoter(node, options));

  clientCommand(cluster, "finalize", {
    summary: "finish an upgrade, which rules out a downgrade",
    description: `
      Records that all nodes run this version. This rules out a downgrade, and can't be undone: a node of an earlier
      release can neither start nor join afterwards. All nodes must be up and upgraded.

      Until then, the first use of a feature, such as the first close or fork, fails while any node is down. Afterwards a
      majority is enough. A cluster that never had an older node is finalized from its start.`,
    examples: ["tailrace cluster finalize"],
  })
    .option("--json", "print JSON")
    .action(async (options) => (await load()).finalizeUpgrade(options));

  clientCommand(cluster, "recover", {
    summary: "recover streams whose copies are lost or corrupt",
    description: `
      Recovers streams that have permanently lost a majority of their copies. Each stream continues from its most
      complete remaining copy. Records that were only on the lost disks are lost.

      Start every node that has its data, and name the others: a recovery excludes their disks for good. Don't name a node
      that only has corrupt or repaired copies. Without --plan or --accept-loss, the command changes nothing: it lists
      the streams, the records that may be lost, and the next step.`,
    notes: `
The cluster must have a leader, so a majority of its voters must be up. Otherwise, see "tailrace repair --alone".
It is safe to run the command again. With --plan or --accept-loss, the exit code is 1 if a stream is not recovered yet.

Named nodes that are down stop being voters, and may join again with empty data folders. A node that is running on
a new disk keeps its vote and its copies: only its earlier disks are given up.
`,
    examples: ["tailrace cluster recover n4 n5 --save-plan plan.json", "tailrace cluster recover --plan plan.json"],
  })
    .argument("[nodes...]", "ids of the nodes whose disks are permanently lost")
    .addOption(savePlanOption())
    .addOption(planOption("recover the streams"))
    .option("--accept-loss", "recover the streams now, whatever they lose")
    .option("--json", "print one JSON object for each stream")
    .action(async (nodes, options) => ended(await (await import("./recovery.ts")).recoverStreams(nodes, options)));
}
