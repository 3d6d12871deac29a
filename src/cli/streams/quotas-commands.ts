import type { Command } from "commander";
import { clientCommand, subcommand } from "../common/declare.ts";
import { parseCount, parseSeconds, parseSize } from "../common/options.ts";

const load = () => import("./quotas.ts");
const example = "tailrace quotas set 'users/{sub}/' --streams 100 --bytes 50MB";

export function addQuotas(program: Command): void {
  const quotas = subcommand(program, "quotas", {
    summary: "limit the streams and bytes of a prefix, or of each user",
    description: `
      Manages the limits for streams whose names have a prefix. With a variable, as in users/{sub}/, each of its values
      has these limits. With chats/{name}, each stream below chats/ has them. All quotas that match a name apply.`,
    examples: [example, "tailrace quotas usage"],
  });

  clientCommand(quotas, "set", {
    summary: "replace the quota of a prefix",
    description: "Replaces all limits of a prefix. Existing streams count, but keep their lifetime and retention.",
    examples: [
      example,
      "tailrace quotas set 'chats/{name}' --bytes 50MB",
      "tailrace quotas set trial/ --lifetime 30d --retention 7d",
    ],
  })
    .argument("<prefix>", "such as trial/, chats/{name}, users/{sub}/ or orgs/{claim.org_id}/; '*' for all streams")
    .option("--streams <n>", "maximum number of streams", parseCount)
    .option("--bytes <size>", "maximum size of the streams together, counting one copy of each", parseSize)
    .option("--lifetime <time>", "delete each new stream at this age at the latest", parseSeconds)
    .option("--retention <time>", "upper bound for each stream's --retention-age", parseSeconds)
    .option("--retention-bytes <size>", "upper bound for each stream's --retention-bytes", parseSize)
    .option("--json", "print JSON")
    .action(async (prefix, options) => (await load()).setQuota(prefix, options));

  clientCommand(quotas, "ls", {
    summary: "list the quotas",
    description: "Lists the quotas, with their limits.",
    examples: ["tailrace quotas ls"],
  })
    .option("--json", "print one JSON object for each quota")
    .action(async (options) => (await load()).listQuotas(options));

  clientCommand(quotas, "usage", {
    summary: "show the usage of quotas, the largest first",
    description: "Shows the streams and bytes of the largest prefixes, or of one prefix that you may view.",
    examples: ["tailrace quotas usage", "tailrace quotas usage users/alice/"],
  })
    .argument("[prefix]", "one prefix, such as users/alice/, or a quota with a variable; default: all quotas")
    .option("--limit <n>", "show this many prefixes, at most 1000", parseCount, 20)
    .option("--json", "print one JSON object for each prefix")
    .action(async (prefix, options) => (await load()).showUsage(prefix, options));

  clientCommand(quotas, "rm", {
    summary: "remove the quota of a prefix",
    description: "Removes a quota, if it exists. Streams keep the lifetime and retention that it gave them.",
    examples: ["tailrace quotas rm 'users/{sub}/'"],
  })
    .argument("<prefix>", "the prefix, as it is listed")
    .option("--json", "print JSON")
    .action(async (prefix, options) => (await load()).removeQuota(prefix, options));
}
