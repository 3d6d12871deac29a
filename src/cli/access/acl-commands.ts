/**
 * `tailrace acl` and what is below it: flags and help. The implementation is imported when a command runs.
 * @module
 */
import type { Command } from "commander";
import { type Ended, exitCodeHelp, parseFile, parseOffset, serverOption } from "../options.ts";
import type { AclOptions, CheckOptions, SetPolicyOptions } from "./acl.ts";

/** Adds `acl` and what is below it. */
export function addAcl(program: Command, ended: Ended): void {
  const acl = program
    .command("acl")
    .summary("show, change and check the access policy")
    .description(
      "Shows, changes and checks the access policy: who may do what on which streams. It is the same for all nodes of a cluster.",
    )
    .addHelpText(
      "after",
      `
Subjects:
  cert:NAME           a client certificate for this name (tailrace certs issue client NAME)
  jwt:ISSUER:SUBJECT  a token (JWT) of an identity provider, with this issuer and subject
  token:ID            an access token (tailrace tokens create)
  role:NAME           all who have this role, by the policy or by their certificate or JWT
  anonymous           callers without a certificate or token
  '*'                 all callers with a certificate or token
The first three can end with a *, such as 'cert:billing-*'.

Operations on streams, whose names can end with a *, such as 'orders/*':
  append, read, create
  configure           change settings, such as the retention
  delete              delete streams, and trim their oldest records

Operations on the whole cluster:
  observe             see its status and metrics
  administer          change this policy, voters and leaders

Examples:
  tailrace acl show
  tailrace acl set policy.json
  tailrace acl allow cert:billing append,read 'invoices/*'
  tailrace acl remove cert:billing append
  tailrace acl block cert:billing
  tailrace acl check cert:billing read invoices/eu
${exitCodeHelp}`,
    );
  acl
    .command("show")
    .summary("print the policy")
    .description("Prints the policy as JSON, as tailrace acl set reads it.")
    .addOption(serverOption())
    .option("--json", "print one JSON object with the policy and its version")
    .addHelpText("after", `\nExample:\n  tailrace acl show > policy.json\n${exitCodeHelp}`)
    .action(async (options: AclOptions) => {
      const { showPolicy } = await import("./acl.ts");
      ended(await showPolicy(options));
    });
  addSet(acl, ended);
  addAllow(acl, ended);
  addRemove(acl, ended);
  addBlock(acl, ended);
  addUnblock(acl, ended);
  addCheck(acl, ended);
}

function addSet(acl: Command, ended: Ended): void {
  acl
    .command("set")
    .summary("replace the policy")
    .description(
      [
        "Replaces the whole policy, and prints which roles and rules changed.",
        "",
        "The first policy is rejected until all nodes of the cluster run a version that can read it.",
      ].join("\n"),
    )
    .argument("<file>", "the policy as JSON; - is standard input", parseFile)
    .option(
      "--expect-version <n>",
      "replace the policy only if it has this version (acl show --json); 0: if there is none yet",
      parseOffset,
    )
    .addOption(serverOption())
    .option("--json", "print one JSON object with the policy and its version")
    .addHelpText(
      "after",
      `
Examples:
  tailrace acl set policy.json
  tailrace acl show | jq 'del(.rules[0])' | tailrace acl set -
${exitCodeHelp}`,
    )
    .action(async (file: string, options: SetPolicyOptions) => {
      const { setPolicy } = await import("./acl.ts");
      ended(await setPolicy(file, options));
    });
}

function addAllow(acl: Command, ended: Ended): void {
  acl
    .command("allow")
    .summary("add a permission to the policy")
    .description(
      [
        "Lets a subject do these operations on these streams. tailrace acl --help lists subjects and operations.",
        "",
        "If there is no policy yet, this makes the first one. From then on, callers may do only what a rule allows, except for " +
          "administrators.",
      ].join("\n"),
    )
    .argument("<subject>", "who, such as cert:billing or role:operators")
    .argument("<operations>", "such as append,read", parseNames)
    .argument("[streams...]", "names, or patterns such as 'orders/*'; leave them out for observe and administer")
    .addOption(serverOption())
    .option("--json", "print one JSON object with the policy and its version")
    .addHelpText(
      "after",
      `
Examples:
  tailrace acl allow cert:billing append,read 'invoices/*' prices
  tailrace acl allow cert:prometheus observe
${exitCodeHelp}`,
    )
    .action(async (subject: string, operations: readonly string[], streams: string[], options: AclOptions) => {
      const { allow } = await import("./acl.ts");
      ended(await allow({ subject, operations, streams }, options));
    });
}

function addRemove(acl: Command, ended: Ended): void {
  acl
    .command("remove")
    .summary("remove permissions from the policy")
    .description(
      [
        "Removes operations from the rules of a subject, on the named streams or on all.",
        "",
        "Write subjects and streams as the rules do, which tailrace acl show prints. Another rule, such as one of a role, may " +
          "still allow the same: tailrace acl check tells.",
      ].join("\n"),
    )
    .argument("<subject>", "as the rule names it")
    .argument("[operations]", "such as append,read; all if left out", parseNames)
    .argument("[streams...]", "names and patterns as the rule has them; all if left out")
    .addOption(serverOption())
    .option("--json", "print one JSON object with the policy and its version")
    .addHelpText(
      "after",
      `
Examples:
  tailrace acl remove cert:billing append 'invoices/*'
  tailrace acl remove cert:billing
${exitCodeHelp}`,
    )
    .action(
      async (subject: string, operations: readonly string[] | undefined, streams: string[], options: AclOptions) => {
        const { remove } = await import("./acl.ts");
        ended(await remove({ subject, operations: operations ?? [], streams }, options));
      },
    );
}

const callerHelp = "a subject such as cert:billing or 'cert:billing-*', or a certificate as serial:NUMBER";

function addBlock(acl: Command, ended: Ended): void {
  acl
    .command("block")
    .summary("reject a subject or a certificate at once")
    .description(
      [
        "Rejects a caller whatever the rules say, administrators too, and ends its open calls.",
        "",
        "cert:NAME blocks all certificates for this name, new ones too. serial:NUMBER blocks one certificate, which may be that " +
          "of a node.",
      ].join("\n"),
    )
    .argument("<caller>", callerHelp)
    .addOption(serverOption())
    .option("--json", "print one JSON object with the policy and its version")
    .addHelpText(
      "after",
      `
Examples:
  tailrace acl block cert:billing
  tailrace certs show certs/client-billing.crt     # prints the serial number
  tailrace acl block serial:0A1B2C
${exitCodeHelp}`,
    )
    .action(async (caller: string, options: AclOptions) => {
      const { block } = await import("./acl.ts");
      ended(await block(caller, options));
    });
}

function addUnblock(acl: Command, ended: Ended): void {
  acl
    .command("unblock")
    .summary("end a block")
    .description("Removes a caller from those that tailrace acl block rejects.")
    .argument("<caller>", callerHelp)
    .addOption(serverOption())
    .option("--json", "print one JSON object with the policy and its version")
    .addHelpText("after", `\nExample:\n  tailrace acl unblock cert:billing\n${exitCodeHelp}`)
    .action(async (caller: string, options: AclOptions) => {
      const { unblock } = await import("./acl.ts");
      ended(await unblock(caller, options));
    });
}

function addCheck(acl: Command, ended: Ended): void {
  acl
    .command("check")
    .summary("explain what the policy decides")
    .description(
      "Prints whether the policy allows an operation, and which rule does. The exit code is 1 if it is denied.",
    )
    .argument("<subject>", "name of a caller, such as cert:billing")
    .argument("<operation>", "such as read")
    .argument("[stream]", "name of the stream; leave it out for observe and administer")
    .option("--role <name>", "a role in the caller's certificate or JWT; can be repeated", collect)
    .option("--serial <number>", "serial number of the caller's certificate, which may be blocked")
    .addOption(serverOption())
    .option("--json", "print JSON")
    .addHelpText(
      "after",
      `
Certificates of administrators may do everything that no block forbids, whatever the rules say.

Examples:
  tailrace acl check cert:billing read invoices/eu
  tailrace acl check jwt:https://login.example.com:alice observe --role operators
${exitCodeHelp}`,
    )
    .action(async (subject: string, operation: string, stream: string | undefined, options: CheckOptions) => {
      const { checkAccess } = await import("./acl.ts");
      ended(await checkAccess({ subject, operation, stream }, options));
    });
}

function parseNames(text: string): readonly string[] {
  return text.split(",").map((name) => name.trim());
}

function collect(name: string, names: readonly string[] = []): readonly string[] {
  return [...names, name];
}
