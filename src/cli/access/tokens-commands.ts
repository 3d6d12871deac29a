/**
 * `tailrace tokens` and its subcommands: flags and help. The implementation is imported when a command runs.
 * @module
 */
import type { Command } from "commander";
import { CommandError, exitCodes } from "../common/exit.ts";
import { type Ended, exitCodeHelp, lifetimeOption, parseList, serverOption } from "../common/options.ts";
import type { CreateTokenOptions, TokensOptions } from "./tokens.ts";

export function addTokens(program: Command, ended: Ended): void {
  const tokens = program
    .command("tokens")
    .summary("create, list and revoke access tokens")
    .description(
      [
        "Creates, lists and revokes access tokens. A token delegates some of your permissions for a limited time.",
        "",
        'Programs send a token in the header "authorization: Bearer TOKEN". The command line reads it from ' +
          "TAILRACE_TOKEN. All nodes of the cluster accept it.",
      ].join("\n"),
    )
    .addHelpText(
      "after",
      `
Examples:
  tailrace tokens create --allow view --streams 'orders/*' --expires 15m
  tailrace tokens ls
  tailrace tokens revoke 4f1d0a83c2b95e67
${exitCodeHelp}`,
    );
  addCreate(tokens, ended);
  tokens
    .command("ls")
    .summary("list valid tokens")
    .description(
      "Lists the valid tokens that you have created. If you have the administer permission, it lists everyone's " +
        "tokens.",
    )
    .addOption(serverOption())
    .option("--json", "print one JSON object for each token")
    .addHelpText("after", `\nExample:\n  tailrace tokens ls --json | jq -r .id\n${exitCodeHelp}`)
    .action(async (options: TokensOptions) => {
      const { listTokens } = await import("./tokens.ts");
      ended(await listTokens(options));
    });
  tokens
    .command("revoke")
    .summary("revoke tokens")
    .description("Revokes tokens. Within a second, all nodes reject the tokens and end the calls that use them.")
    .argument("[id...]", "id of the token, as tailrace tokens ls prints it, or the whole token")
    .option("--all", "revoke every token that tailrace tokens ls lists")
    .addOption(serverOption())
    .option("--json", "print one JSON object for each token that was revoked")
    .addHelpText("after", `\nExample:\n  tailrace tokens revoke 4f1d0a83c2b95e67\n${exitCodeHelp}`)
    .action(async (ids: readonly string[], options: TokensOptions & { readonly all?: boolean }) => {
      const { revokeAllTokens, revokeTokens } = await import("./tokens.ts");
      if ((ids.length === 0) !== (options.all === true)) {
        throw new CommandError("give either the ids of tokens or --all.", exitCodes.usage);
      }
      ended(await (options.all ? revokeAllTokens(options) : revokeTokens(ids, options)));
    });
}

function addCreate(tokens: Command, ended: Ended): void {
  tokens
    .command("create")
    .summary("create a token, and print it once")
    .description(
      [
        "Creates an access token and prints it. It is not stored, so it can't be shown again.",
        "",
        "The token allows only the given operations on the given streams, and only as long as you have those " +
          "permissions yourself. You need a client certificate or a JWT: an access token can't create other tokens.",
      ].join("\n"),
    )
    .requiredOption("--allow <operations>", "operations, such as append,read; see tailrace acl --help", parseList)
    .option("--streams <patterns>", "streams, such as 'orders/*,prices'; omit it for observe and administer", parseList)
    .addOption(lifetimeOption("lifetime, such as 15m; limited by the expiry of your own credential", "1h"))
    .addOption(serverOption())
    .option("--json", "print one JSON object")
    .addHelpText(
      "after",
      `
Examples:
  tailrace tokens create --allow view --streams 'orders/*' --expires 15m
  TAILRACE_TOKEN=$(tailrace tokens create --allow observe) tailrace cluster status
${exitCodeHelp}`,
    )
    .action(async (options: CreateTokenOptions) => {
      const { createToken } = await import("./tokens.ts");
      ended(await createToken(options));
    });
}
