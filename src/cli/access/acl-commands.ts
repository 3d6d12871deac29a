/**
 * `tailrace acl` and its subcommands: flags and help. The implementation is imported when a command runs.
 * @module
 */
import type { Command } from "commander";
import { type Ended, exitCodeHelp, parseFile, parseList, parseOffset, serverOption } from "../common/options.ts";
import type { AclOptions, AllowOptions, CheckOptions, SetPolicyOptions } from "./acl.ts";
import { collectClaim } from "./claim-option.ts";

export function addAcl(program: Command, ended: Ended): void {
  const acl = program
    .command("acl")
    .summary("show, change and check the access policy")
    .description(
      "Shows, changes and checks the access policy, which defines what each caller may do. All nodes of a cluster " +
        "share one policy.",
    )
    .addHelpText(
      "after",
      `
Subjects:
  cert:NAME           a client certificate for this name (tailrace certs issue client NAME)
  jwt:ISSUER:SUBJECT  a token (JWT) of an identity provider, with this issuer and subject
  token:ID            an access token (tailrace tokens create)
  role:NAME           all callers that get this role from the policy, their certificate or their JWT
  anonymous           callers without a certificate or token
  '*'                 all callers with a certificate or token
The first three can end with a *, such as 'cert:billing-*'.

Operations on streams (a stream name can end with a *, such as 'orders/*'):
  contribute          append records
  append              contribute, and also close and fence the stream
  create              create streams; beside contribute, only with the default settings
  view                read records, and see the stream
  read                view, and also use the stream's cursors and groups
  configure           change settings, such as the retention
  delete              delete streams, and trim their oldest records

In a rule for 'jwt:ISSUER:*', {sub} and {claim.NAME} stand for the caller's claims: 'users/{sub}/*'.

Operations on the whole cluster:
  observe             see the cluster's status and metrics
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
  policyCommand(acl, "show")
    .summary("print the policy")
    .description("Prints the policy as JSON, in the format that tailrace acl set accepts.")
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

/** Adds a subcommand that can print the policy as JSON. */
function policyCommand(acl: Command, name: string): Command {
  return acl
    .command(name)
    .addOption(serverOption())
    .option("--json", "print one JSON object with the policy and its version");
}

function addSet(acl: Command, ended: Ended): void {
  policyCommand(acl, "set")
    .summary("replace the policy")
    .description(
      [
        "Replaces the whole policy, and prints which roles and rules changed. Warns if the file lifts a block.",
        "",
        "If the cluster has no policy yet, all its nodes must run a version that supports access policies.",
      ].join("\n"),
    )
    .argument("<file>", "JSON file with the policy, or - for standard input", parseFile)
    .option(
      "--expect-version <n>",
      "replace the policy only if it has this version (see acl show --json); 0 means that no policy exists yet",
      parseOffset,
    )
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
  policyCommand(acl, "allow")
    .summary("add a permission to the policy")
    .description(
      [
        "Allows a subject to perform the given operations on the given streams. tailrace acl --help lists subjects " +
          "and operations.",
        "",
        "If there is no policy yet, this command creates one. From then on, all callers except administrators need " +
          "a rule that allows their request.",
      ].join("\n"),
    )
    .argument("<subject>", "the caller or role, such as cert:billing or role:operators")
    .argument("<operations>", "comma-separated operations, such as append,read", parseList)
    .argument("[streams...]", "names, or patterns such as 'orders/*'; omit them for observe and administer")
    .option("--require-scope", "apply the rule only to JWTs that have a scope")
    .option("--allow-overlap", "let the rule's variables select streams that another rule gives to other users")
    .addHelpText(
      "after",
      `
Examples:
  tailrace acl allow cert:billing append,read 'invoices/*' prices
  tailrace acl allow cert:prometheus observe
  tailrace acl allow 'jwt:backend:*' view,append,create 'users/{sub}/*'
  tailrace acl allow 'jwt:backend:*' view 'orgs/{claim.org_id}/*'
  tailrace acl allow 'jwt:backend:*' view 'chats/*' --require-scope
${exitCodeHelp}`,
    )
    .action(async (subject: string, operations: readonly string[], streams: string[], options: AllowOptions) => {
      const { allow } = await import("./acl.ts");
      ended(await allow({ subject, operations, streams }, options));
    });
}

function addRemove(acl: Command, ended: Ended): void {
  policyCommand(acl, "remove")
    .summary("remove permissions from the policy")
    .description(
      [
        "Removes operations from the rules of a subject, for the given streams or for all streams.",
        "",
        "Spell subjects and streams exactly as tailrace acl show prints them. The command names other rules that " +
          "still allow the operation. It can't know the roles in a credential: use tailrace acl check --role.",
      ].join("\n"),
    )
    .argument("<subject>", "the subject, as spelled in the rule")
    .argument("[operations]", "comma-separated operations, such as append,read (default: all)", parseList)
    .argument("[streams...]", "names and patterns, as spelled in the rule (default: all)")
    .addHelpText(
      "after",
      `
Examples:
  tailrace acl remove cert:billing append 'invoices/*'
  tailrace acl remove cert:billing
${exitCodeHelp}`,
    )
    .action(async (subject: string, operations: string[] | undefined, streams: string[], options: AclOptions) => {
      const { remove } = await import("./acl.ts");
      ended(await remove({ subject, operations: operations ?? [], streams }, options));
    });
}

const callerHelp = "a subject such as cert:billing or 'cert:billing-*', or a certificate as serial:NUMBER";

function addBlock(acl: Command, ended: Ended): void {
  policyCommand(acl, "block")
    .summary("reject a subject or a certificate immediately")
    .description(
      [
        "Rejects a caller regardless of the rules, even an administrator, and ends its open calls.",
        "",
        "cert:NAME blocks all certificates for this name, including future ones. serial:NUMBER blocks a single " +
          "certificate, and works for node certificates too.",
      ].join("\n"),
    )
    .argument("<caller>", callerHelp)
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
  policyCommand(acl, "unblock")
    .summary("remove a block")
    .description("Removes a block that was added with tailrace acl block.")
    .argument("<caller>", callerHelp)
    .addHelpText("after", `\nExample:\n  tailrace acl unblock cert:billing\n${exitCodeHelp}`)
    .action(async (caller: string, options: AclOptions) => {
      const { unblock } = await import("./acl.ts");
      ended(await unblock(caller, options));
    });
}

function addCheck(acl: Command, ended: Ended): void {
  acl
    .command("check")
    .summary("check whether the policy allows an operation")
    .description(
      "Prints whether the policy allows an operation, and by which rule. The exit code is 1 if the operation is " +
        "denied.",
    )
    .argument("<subject>", "name of a caller, such as cert:billing")
    .argument("<operation>", "one operation, such as read")
    .argument("[stream]", "name of the stream; omit it for observe and administer")
    .option("--role <name>", "a role in the caller's certificate or JWT; can be repeated", collect)
    .option("--claim <name=value>", "a string claim in the caller's JWT; can be repeated", collectClaim)
    .option("--scoped", "the caller's JWT has a scope that includes the request")
    .option("--serial <number>", "serial number of the caller's certificate, to check whether it is blocked")
    .addOption(serverOption())
    .option("--json", "print JSON")
    .addHelpText(
      "after",
      `
The rules don't apply to certificates of administrators: they may do everything unless they are blocked.

Examples:
  tailrace acl check cert:billing read invoices/eu
  tailrace acl check jwt:https://login.example.com:alice observe --role operators
  tailrace acl check jwt:backend:alice view orgs/acme/news --claim org_id=acme
${exitCodeHelp}`,
    )
    .action(async (subject: string, operation: string, stream: string | undefined, options: CheckOptions) => {
      const { checkAccess } = await import("./acl.ts");
      ended(await checkAccess({ subject, operation, stream }, options));
    });
}

function collect(name: string, names: readonly string[] = []): readonly string[] {
  return [...names, name];
}
