/**
 * `tailrace certs` and what is below it: flags and help. The implementation is imported when a command runs.
 * @module
 */
import { Argument, type Command, InvalidArgumentError, Option } from "commander";
import { isNodeId } from "../../base/node-id.ts";
import type { CertificateRequest, Host } from "../../certs/authority.ts";
import { anyNode, isRoleName } from "../../certs/identity.ts";
import { CommandError, exitCodes } from "../exit.ts";
import { type Ended, exitCodeHelp, lifetimeOption, parseFolder } from "../options.ts";
import { parseName } from "../settings/cluster-flags.ts";
import { readHost } from "./certificate-host.ts";
import type { InitOptions, IssueOptions, RenewOptions } from "./certs.ts";

const folderByDefault = "./certs";
const lifetimeHelp = "lifetime, such as 90d; it ends with that of the authority at the latest";
const lifetimeByDefault = "365d";

interface IssueFlags extends IssueOptions {
  readonly host?: readonly Host[];
  readonly role?: readonly string[];
}

/** Adds `certs` and what is below it. */
export function addCerts(program: Command, ended: Ended): void {
  const certs = program
    .command("certs")
    .summary("make, renew and show certificates for TLS")
    .description(
      [
        "Makes, renews and shows certificates, by which nodes and clients recognize each other and encrypt what they send.",
        "",
        "Begin with tailrace certs init. It makes an authority of your own, which signs all other certificates.",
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
    .summary("show what certificates say")
    .description(
      "Shows subject, names, roles, issuer, serial number and expiry of certificates, also of those that other tools have made.",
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
    .summary("make an authority, and certificates for a first node and its administrator")
    .description(
      [
        "Makes a certificate authority, two certificates for a first node (for its clients and for other nodes), and one for " +
          "its administrator. It prints the commands that use them.",
        "",
        "The authority is valid for 10 years, the others for one. No file is overwritten.",
      ].join("\n"),
    )
    .option("--out <folder>", "folder for the files", parseFolder, folderByDefault)
    .option("--host <host>", `${hostHelp} (default: localhost, 127.0.0.1, ::1 and this machine's name)`, addHost)
    .option(
      "--node-id <id>",
      "id of the node (default: that of its data folder, or n1); '*': one certificate for all nodes",
      parseNodeId,
    )
    .addOption(
      new Option("--data <folder>", "data folder of the node, which need not exist yet")
        .env("TAILRACE_DATA")
        .default("./data")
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
    .summary("make a certificate for a server, a peer or a client")
    .description(
      [
        "Makes a key and a certificate in the files KIND-NAME.key and KIND-NAME.crt, such as client-billing.crt.",
        "",
        "A node needs two: one of the kind server for its clients, and one of the kind peer for other nodes.",
      ].join("\n"),
    )
    .addArgument(new Argument("<kind>", "what it is for").choices(["server", "peer", "client"]).argParser(parseKind))
    .argument(
      "<name>",
      "server: any name; peer: id of the node, or '*' for all; client: NAME of cert:NAME in the access policy",
      parseCertificateName,
    )
    .option("--host <host>", `for a server or peer: ${hostHelp} (default: its name)`, addHost)
    .option("--role <name>", "for a client: a role, can be repeated; admin may do everything", addRole)
    .addOption(lifetimeOption(lifetimeHelp, lifetimeByDefault))
    .option(
      "--authority <folder>",
      `folder with ca.crt and ca.key (default: that of --out if it has a ca.crt, otherwise ${folderByDefault})`,
      parseFolder,
    )
    .option("--out <folder>", "folder for the files (default: that of the authority)", parseFolder)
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
    .summary("replace certificates with new ones of the same names and roles")
    .description(
      [
        "Replaces certificates and their keys with new ones, which have the same names, roles and uses.",
        "",
        "A running node reads the new files by itself. The old certificates stay valid until they expire.",
      ].join("\n"),
    )
    .argument("<file...>", "certificates, such as certs/server.crt, whose key is in certs/server.key")
    .addOption(lifetimeOption(lifetimeHelp, lifetimeByDefault))
    .option("--authority <folder>", "folder with ca.crt and ca.key (default: that of the certificate)", parseFolder)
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

const hostHelp = "DNS name or IP address by which others reach the node, can be repeated";

function requestOf(kind: Kind, name: string, { host, role }: IssueFlags): CertificateRequest {
  if (name === anyNode && kind !== "peer") throw usage("only the certificate of a peer can be for any node");
  if (kind === "client") {
    if (host !== undefined) throw usage("a client certificate has no hosts: remove --host");
    return { kind, name, roles: role ?? [] };
  }
  if (role !== undefined) throw usage(`only client certificates have roles: remove --role, or issue one for a client`);
  if (kind === "peer" && name !== anyNode && !isNodeId(name)) throw usage(`"${name}" can't be the id of a node`);
  const named = readHost(name);
  const hosts = host ?? (named === undefined ? [] : [named]);
  if (hosts.length === 0) throw usage(`"${name}" is no DNS name: add --host with a name or address of the server`);
  return kind === "server" ? { kind, name, hosts } : { kind, nodeId: name, hosts };
}

function usage(message: string): CommandError {
  return new CommandError(`${message}. Add --help to see what there is.`, exitCodes.usage);
}

function parseKind(text: string): Kind {
  if (text === "server" || text === "peer" || text === "client") return text;
  throw new InvalidArgumentError("Give server, peer or client.");
}

function parseNodeId(text: string): string {
  return text === anyNode ? text : parseName(text);
}

/** It is part of file names, and of the subject. */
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

/** The X.509 library needs the polyfill first. That is CommonJS, which Bun may load after the ES modules that are imported beside it. */
async function loadCerts(): Promise<typeof import("./certs.ts")> {
  await import("reflect-metadata");
  return await import("./certs.ts");
}
