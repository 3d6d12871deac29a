/**
 * `tailrace certs` and its subcommands: flags and help. The implementation is imported when a command runs.
 * @module
 */
import { Argument, type Command, InvalidArgumentError, Option } from "commander";
import type { CertificateRequest, Host } from "../../certs/authority.ts";
import { anyNode, isRoleName } from "../../certs/identity.ts";
import { isNodeId } from "../../model/node-id.ts";
import { CommandError, exitCodes } from "../common/exit.ts";
import { type Ended, exitCodeHelp, lifetimeOption, parseFolder, parseName } from "../common/options.ts";
import { readHost } from "./certificate-host.ts";
import type { InitOptions, IssueOptions, RenewOptions } from "./certs.ts";
import { defaultDataFolder, defaultFolder } from "./default-folders.ts";

const lifetimeHelp = "lifetime, such as 90d; limited by the expiry of the authority";
const defaultLifetime = "365d";

interface IssueFlags extends IssueOptions {
  readonly host?: readonly Host[];
  readonly role?: readonly string[];
}

export function addCerts(program: Command, ended: Ended): void {
  const certs = program
    .command("certs")
    .summary("create, renew and show TLS certificates")
    .description(
      [
        "Creates, renews and shows the certificates that nodes and clients use to authenticate each other and " +
          "encrypt their traffic.",
        "",
        "Start with tailrace certs init. It creates your own certificate authority, which signs all other " +
          "certificates.",
      ].join("\n"),
    )
    .addHelpText(
      "after",
      `
Examples:
  tailrace certs init
  tailrace certs issue client billing --role writer
  tailrace certs renew certs/server.crt
  tailrace certs show certs/*
${exitCodeHelp}`,
    );
  addInit(certs, ended);
  addIssue(certs, ended);
  addRenew(certs, ended);
  certs
    .command("show")
    .summary("show the contents of certificates")
    .description(
      "Shows the subject, names, roles, issuer, serial number and expiry of certificates, including certificates " +
        "from other tools.",
    )
    .argument("<file...>", "files with certificates, in PEM or DER")
    .option("--json", "print one JSON object for each certificate")
    .addHelpText("after", `\nExample:\n  tailrace certs show certs/*.crt --json | jq .daysLeft\n${exitCodeHelp}`)
    .action(async (files: string[], options: { readonly json?: boolean }) => {
      const { showCerts } = await loadCerts();
      ended(await showCerts(files, options));
    });
}

function addInit(certs: Command, ended: Ended): void {
  certs
    .command("init")
    .summary("create an authority, and certificates for a first node and its administrator")
    .description(
      [
        "Creates a certificate authority, a server and a peer certificate for the first node, and a client " +
          "certificate for its administrator. Then prints the commands that use them.",
        "",
        "The authority is valid for 10 years, the other certificates for one year. Existing files are never " +
          "overwritten.",
      ].join("\n"),
    )
    .option("--out <folder>", "folder for the files", parseFolder, defaultFolder)
    .option("--host <host>", `${hostHelp} (default: localhost, 127.0.0.1, ::1 and this machine's name)`, addHost)
    .option(
      "--node-id <id>",
      "id of the node (default: the id in its data folder, or n1); '*' creates one certificate for all nodes",
      parseNodeId,
    )
    .addOption(
      new Option("--data <folder>", "data folder of the node, which need not exist yet")
        .env("TAILRACE_DATA")
        .default(defaultDataFolder)
        .argParser(parseFolder),
    )
    .option("--json", "print the files as JSON")
    .addHelpText(
      "after",
      `
Examples:
  tailrace certs init
  tailrace certs init --out /etc/tailrace/certs --host log.example.com --host 10.0.0.1 --node-id fra1
  tailrace certs init --node-id '*' --host '*.tailrace.default.svc.cluster.local'
${exitCodeHelp}`,
    )
    .action(async (options: InitOptions) => {
      const { initCerts } = await loadCerts();
      ended(await initCerts(options));
    });
}

function addIssue(certs: Command, ended: Ended): void {
  certs
    .command("issue")
    .summary("create a certificate for a server, a peer or a client")
    .description(
      [
        "Creates a key and a certificate in the files KIND-NAME.key and KIND-NAME.crt, such as client-billing.crt.",
        "",
        "A node needs a server certificate for its clients and a peer certificate for the other nodes.",
      ].join("\n"),
    )
    .addArgument(
      new Argument("<kind>", "kind of certificate").choices(["server", "peer", "client"]).argParser(parseKind),
    )
    .argument(
      "<name>",
      "server: any name; peer: id of the node, or '*' for all nodes; client: its name, which the access policy " +
        "refers to as cert:NAME",
      parseCertificateName,
    )
    .option("--host <host>", `for a server or peer: ${hostHelp} (default: <name>)`, addHost)
    .option("--role <name>", "for a client: a role (can be repeated); the role admin may do everything", addRole)
    .addOption(lifetimeOption(lifetimeHelp, defaultLifetime))
    .option(
      "--authority <folder>",
      `folder with ca.crt and ca.key (default: the --out folder if it contains ca.crt, otherwise ${defaultFolder})`,
      parseFolder,
    )
    .option("--out <folder>", "folder for the files (default: the authority's folder)", parseFolder)
    .option("--json", "print the files and the expiry as JSON")
    .addHelpText(
      "after",
      `
Examples:
  tailrace certs issue server fra2 --host fra2.example.com --host 10.0.0.2
  tailrace certs issue peer fra2 --host 10.0.0.2
  tailrace certs issue client ana --role admin --expires 90d
${exitCodeHelp}`,
    )
    .action(async (kind: Kind, name: string, options: IssueFlags) => {
      const request = requestOf(kind, name, options);
      const { issueCert } = await loadCerts();
      ended(await issueCert(request, options));
    });
}

function addRenew(certs: Command, ended: Ended): void {
  certs
    .command("renew")
    .summary("replace certificates with new ones that have the same names and roles")
    .description(
      [
        "Replaces certificates and their keys with new ones, which have the same names, roles and uses.",
        "",
        "A running node reloads the files automatically. The old certificates stay valid until they expire.",
      ].join("\n"),
    )
    .argument("<file...>", "certificate files; the key of certs/server.crt must be in certs/server.key")
    .addOption(lifetimeOption(lifetimeHelp, defaultLifetime))
    .option("--authority <folder>", "folder with ca.crt and ca.key (default: the certificate's folder)", parseFolder)
    .option("--json", "print the files and the expiry as JSON")
    .addHelpText(
      "after",
      `
Examples:
  tailrace certs renew certs/server.crt certs/peer-n1.crt
  tailrace certs renew /etc/tailrace/server.crt --authority ./new-certs --expires 90d
${exitCodeHelp}`,
    )
    .action(async (files: string[], options: RenewOptions) => {
      const { renewCerts } = await loadCerts();
      ended(await renewCerts(files, options));
    });
}

type Kind = CertificateRequest["kind"];

const hostHelp = "DNS name or IP address at which the node is reached; can be repeated";

function requestOf(kind: Kind, name: string, { host, role }: IssueFlags): CertificateRequest {
  if (name === anyNode && kind !== "peer") throw usage("only a peer certificate can have the name '*'");
  if (kind === "client") {
    if (host !== undefined) throw usage("a client certificate has no hosts: remove --host");
    return { kind, name, roles: role ?? [] };
  }
  if (role !== undefined)
    throw usage(`only client certificates have roles: remove --role, or issue a client certificate`);
  if (kind === "peer" && name !== anyNode && !isNodeId(name)) throw usage(`"${name}" is not a valid node id`);
  const named = readHost(name);
  const hosts = host ?? (named === undefined ? [] : [named]);
  if (hosts.length === 0) throw usage(`"${name}" is not a DNS name: add --host with a name or address of the server`);
  return kind === "server" ? { kind, name, hosts } : { kind, nodeId: name, hosts };
}

function usage(message: string): CommandError {
  return new CommandError(`${message}. Add --help for usage.`, exitCodes.usage);
}

function parseKind(text: string): Kind {
  if (text === "server" || text === "peer" || text === "client") return text;
  throw new InvalidArgumentError("Give server, peer or client.");
}

function parseNodeId(text: string): string {
  return text === anyNode ? text : parseName(text);
}

/** The name becomes part of file names and of the certificate's subject. */
function parseCertificateName(text: string): string {
  if (text === anyNode || /^[a-zA-Z0-9._@-]{1,63}$/.test(text)) return text;
  throw new InvalidArgumentError("Give 1 to 63 of the characters a-z, A-Z, 0-9, '.', '_', '-' and '@'.");
}

function addHost(text: string, before: readonly Host[] = []): readonly Host[] {
  const host = readHost(text);
  if (host === undefined) {
    throw new InvalidArgumentError(
      "Give a DNS name or an IP address without port, such as log.example.com or 10.0.0.1.",
    );
  }
  return before.some(({ value }) => value === host.value) ? before : [...before, host];
}

function addRole(text: string, before: readonly string[] = []): readonly string[] {
  if (!isRoleName(text)) {
    throw new InvalidArgumentError("Give 1 to 63 of the characters a-z, A-Z, 0-9, '.', '_' and '-'.");
  }
  return before.includes(text) ? before : [...before, text];
}

/**
 * The X.509 library needs the polyfill `reflect-metadata` to be loaded first. Static imports don't guarantee that
 * order: the polyfill is CommonJS, and Bun may load it after the ES modules.
 */
async function loadCerts(): Promise<typeof import("./certs.ts")> {
  await import("reflect-metadata");
  return await import("./certs.ts");
}
