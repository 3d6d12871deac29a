/**
 * `tailrace tokens` and what is below it: flags and help. The implementation is imported when a command runs.
 * @module
 */
import type { Command } from "commander";
import { type Ended, exitCodeHelp, lifetimeOption, serverOption } from "../options.ts";
import type { CreateTokenOptions, TokensOptions } from "./tokens.ts";

/** Adds `tokens` and what is below it. */
export function addTokens(program: Command, ended: Ended): void {
  const tokens = program
    .command("tokens")
    .summary("create, list and revoke access tokens")
    .description(
      [
        "Creates, lists and revokes access tokens, which let others do a part of what you may do, for a time.",
        "",
        "Programs send a token in the header authorization: Bearer TOKEN. tailrace takes it from TAILRACE_TOKEN. All nodes of " +
          "the cluster accept it.",
      ].join("\n"),
    )
    .addHelpText(
      "after",
      `
Examples:
  tailrace tokens create --allow read --streams 'orders/*' --expires 15m
  tailrace tokens ls
  tailrace tokens revoke 4f1d0a83c2b95e67
${exitCodeHelp}`,
    );
  addCreate(tokens, ended);
  tokens
    .command("ls")
    .summary("list valid tokens")
    .description("Lists the valid tokens that you have created. With the right to administer, it lists all.")
    .addOption(serverOption())
    .option("--json", "print one JSON object for each token")
    .addHelpText("after", `\nExample:\n  tailrace tokens ls --json | jq -r .id\n${exitCodeHelp}`)
    .action(async (options: TokensOptions) => {
      const { listTokens } = await import("./tokens.ts");
      ended(await listTokens(options));
    });
  tokens
    .command("revoke")
    .summary("end tokens at once")
    .description("Revokes tokens. Within a second, all nodes reject them and have ended their open calls.")
    .argument("<id...>", "id of the token, as tailrace tokens ls prints it, or the whole token")
    .addOption(serverOption())
    .option("--json", "print one JSON object for each token that was revoked")
    .addHelpText("after", `\nExample:\n  tailrace tokens revoke 4f1d0a83c2b95e67\n${exitCodeHelp}`)
    .action(async (ids: readonly string[], options: TokensOptions) => {
      const { revokeTokens } = await import("./tokens.ts");
      ended(await revokeTokens(ids, options));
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
        "It allows only what --allow and --streams name, and only while you may do that yourself. You need a client certificate " +
          "or JWT: access tokens can't create others.",
      ].join("\n"),
    )
    .requiredOption("--allow <operations>", "such as append,read; tailrace acl --help explains them", parseList)
    .option("--streams <patterns>", "such as 'orders/*,prices'; leave it out for observe and administer", parseList)
    .addOption(lifetimeOption("lifetime, such as 15m; it ends with your own credential at the latest", "1h"))
    .addOption(serverOption())
    .option("--json", "print one JSON object")
    .addHelpText(
      "after",
      `
Examples:
  tailrace tokens create --allow read --streams 'orders/*' --expires 15m
  TAILRACE_TOKEN=$(tailrace tokens create --allow observe) tailrace cluster status
${exitCodeHelp}`,
    )
    .action(async (options: CreateTokenOptions) => {
      const { createToken } = await import("./tokens.ts");
      ended(await createToken(options));
    });
}

function parseList(text: string): readonly string[] {
  return text.split(",").map((name) => name.trim());
}
