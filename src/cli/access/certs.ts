/**
 * `tailrace certs`: creates an authority, issues and renews its certificates, and shows certificates from any tool.
 * @module
 */
import * as fs from "node:fs/promises";
import * as os from "node:os";
import * as path from "node:path";
import { present } from "../../base/assert.ts";
import { isLoopback } from "../../base/loopback.ts";
import { shellWord } from "../../base/shell-word.ts";
import { decodeText } from "../../base/text-file.ts";
import { formatCount, formatDuration } from "../../base/units.ts";
import {
  type Authority,
  type CertificateRequest,
  createAuthority,
  type Host,
  isAuthority,
  isIssuedBy,
  issueCertificate,
  openAuthority,
  type PemPair,
  renewCertificate,
  type Terms,
} from "../../certs/authority.ts";
import { CertificateError } from "../../certs/certificate-error.ts";
import {
  type CertificateFacts,
  type CertificateFile,
  factsOf,
  readCertificates,
} from "../../certs/certificate-facts.ts";
import { administratorRole, anyNode, subjectNameOf, whyNoClient } from "../../certs/identity.ts";
import { systemClock } from "../../host/clock.ts";
import { systemRandom } from "../../host/random.ts";
import { diskFailure } from "../../host/system-errors.ts";
import { namesIn } from "../../http/certificate-names.ts";
import { nodeIdIn } from "../../offline/node-id.ts";
import { CommandError, exitCodes } from "../common/exit.ts";
import { shortTime } from "../common/iso-of.ts";
import { notice } from "../common/notice.ts";
import { onOneLine } from "../common/one-line.ts";
import { printResult, standardOutput } from "../common/output.ts";
import { createFiles, replaceFiles, type WholeFile } from "../common/whole-files.ts";
import { readHost } from "./certificate-host.ts";
import { defaultDataFolder, defaultFolder } from "./default-folders.ts";

export interface InitOptions {
  readonly json?: boolean;
  readonly out: string;
  readonly host?: readonly Host[];
  /** Defaults to the id in the data folder, or `n1`. */
  readonly nodeId?: string;
  /** Data folder of the node; it need not exist. */
  readonly data: string;
}

export interface RenewOptions {
  readonly json?: boolean;
  /** Folder of the authority. Its default depends on the command. */
  readonly authority?: string;
  /** The lifetime in seconds. */
  readonly expires: number;
}

export interface IssueOptions extends RenewOptions {
  /** Folder for the new files. Defaults to the authority's folder. */
  readonly out?: string;
}

const dayMs = 86_400_000;
const authorityLifetimeMs = 3650 * dayMs;
const lifetimeMs = 365 * dayMs;
/** Far more than any certificate file needs: the CA bundle of an operating system takes 0.2 MB. */
const fileMaxBytes = 16 << 20;

const secretMode = 0o600;
const publicMode = 0o644;

/** `tailrace certs init`; resolves with the exit code. */
export async function initCerts(options: InitOptions): Promise<number> {
  const { out, host, data, nodeId: given } = options;
  const hosts = host ?? ownHosts();
  const stored = await nodeIdIn(data);
  const nodeId = given ?? stored ?? "n1";
  const authorityPair = await createAuthority(newTerms(authorityLifetimeMs));
  const authority = await openAuthority(certificatesIn(authorityPair), authorityPair.key);
  const issue = (request: CertificateRequest) => issueCertificate(authority, request, newTerms(lifetimeMs));
  const files = [
    ...filesOf(path.join(out, "ca"), authorityPair),
    ...filesOf(path.join(out, "server"), await issue({ kind: "server", name: nodeId, hosts })),
    ...filesOf(path.join(out, peerFile(nodeId)), await issue({ kind: "peer", nodeId, hosts })),
    ...filesOf(
      path.join(out, "client-admin"),
      await issue({ kind: "client", name: "admin", roles: [administratorRole] }),
    ),
  ];
  await rejectExisting(files, 'Use another folder with --out, or add certificates with "tailrace certs issue"');
  await createFiles(files);
  const facts = { folder: out, nodeId, files: files.map((file) => file.path) };
  await printResult(options, facts, initText(options, nodeId, hosts));
  if (stored !== undefined && stored !== nodeId && nodeId !== anyNode) {
    notice(`${data} belongs to node ${stored}. Start ${nodeId} with a different --data folder.`);
  }
  return exitCodes.ok;
}

/** `tailrace certs issue`; resolves with the exit code. */
export async function issueCert(request: CertificateRequest, options: IssueOptions): Promise<number> {
  const { out } = options;
  const hasOwn = out !== undefined && (await exists(path.join(out, "ca.crt")));
  const folder = options.authority ?? (hasOwn ? out : defaultFolder);
  const authority = await readAuthority(folder);
  const name = request.kind === "peer" ? peerFile(request.nodeId) : `${request.kind}-${request.name}`;
  const base = path.join(out ?? folder, name);
  const pair = await issueCertificate(authority, request, newTerms(options.expires * 1000));
  const files = filesOf(base, pair);
  await rejectExisting(files, `Replace it with "tailrace certs renew ${shellWord(`${base}.crt`)}"`);
  await createFiles(files);
  const { facts, expiry } = describePair(`${base}.crt`, `${base}.key`, pair);
  await printResult(options, facts, `created ${base}.crt and ${base}.key, ${expiry}`);
  return exitCodes.ok;
}

/** `tailrace certs renew`; resolves with the exit code. Nothing is written before all files have been checked. */
export async function renewCerts(files: readonly string[], options: RenewOptions): Promise<number> {
  const renewed: { readonly file: string; readonly key: string; readonly pair: PemPair }[] = [];
  for (const file of files) {
    const old = await readCertificateToRenew(file);
    if (isAuthority(old)) {
      notice(
        `${file} is an authority and was not renewed. ` +
          "To replace it, create a new one: tailrace certs init --out FOLDER.",
      );
      continue;
    }
    const folder = options.authority ?? path.dirname(file);
    const authority = await readAuthority(folder);
    if (options.authority === undefined && !(await isIssuedBy(authority, old))) {
      throw new CommandError(
        `cannot renew ${file}: the authority in ${folder} did not issue it. ` +
          "Use --authority FOLDER to choose the authority that renews it.",
      );
    }
    const pair = await renewCertificate(authority, old, newTerms(options.expires * 1000));
    renewed.push({ file, key: keyFileOf(file), pair });
  }
  for (const { file, key, pair } of renewed) {
    const { mode } = await fs.stat(key);
    // Replace the key first, so that a node that reads the new certificate also finds the new key.
    await replaceFiles([
      { path: key, text: pair.key, mode: secretMode },
      { path: file, text: pair.certificate, mode: publicMode },
    ]);
    const { facts, expiry } = describePair(file, key, pair);
    await printResult(options, facts, `renewed ${file}, ${expiry}`);
    if ((mode & 0o077) !== 0) {
      notice(
        `${key} was accessible to other users. Now only its owner can read it: check that the node runs as that user.`,
      );
    }
  }
  return renewed.length > 0 ? exitCodes.ok : exitCodes.failed;
}

/** `tailrace certs show`; resolves with the exit code. If one file can't be shown, the others are still shown. */
export async function showCerts(files: readonly string[], { json }: { readonly json?: boolean }): Promise<number> {
  const output = standardOutput();
  let exitCode: number = exitCodes.ok;
  let isFirst = true;
  for (const file of files) {
    const { certificates, problem } = await readToShow(file, files.length > 1);
    for (const certificate of certificates) {
      const facts = shownFacts(certificate);
      const text = json ? `${JSON.stringify(jsonOf(file, facts))}\n` : factsText(file, facts);
      await output.write(json || isFirst ? text : `\n${text}`);
      isFirst = false;
    }
    if (problem === undefined) continue;
    notice(problem);
    exitCode = exitCodes.failed;
  }
  return exitCode;
}

interface ShownFacts extends CertificateFacts {
  /** The subject under which a node knows the holder. Null unless a node accepts the certificate from a client. */
  readonly policySubject: string | null;
  /** Why a node rejects this client certificate, even if it is valid. */
  readonly whyRejected?: string;
}

function shownFacts(certificate: CertificateFile["certificates"][number]): ShownFacts {
  const facts = factsOf(certificate);
  if (!facts.isClient || facts.nodeId !== undefined) return { ...facts, policySubject: null };
  const names = namesIn(new Uint8Array(certificate.rawData));
  const whyRejected = whyNoClient(names);
  if (whyRejected !== undefined) return { ...facts, policySubject: null, whyRejected };
  return { ...facts, policySubject: subjectNameOf(names) };
}

/** @param hasOthers Other files were given too, as with "certs/*". A file that contains only a key is then skipped. */
async function readToShow(file: string, hasOthers: boolean) {
  try {
    const found = await readCertificateFile(file);
    const isKeyOnly = found.hasKey && found.certificates.length === 0 && found.corrupt === 0;
    const problem = isKeyOnly && hasOthers ? undefined : problemOf(file, found);
    return { certificates: found.certificates, problem };
  } catch (error) {
    if (!(error instanceof CommandError)) throw error;
    return { certificates: [], problem: error.message };
  }
}

function newTerms(lifetimeMs: number): Terms {
  return { nowMs: nowMs(), lifetimeMs, serialNumber: systemRandom.bytes(16) };
}

function nowMs(): number {
  return Math.floor(systemClock.nowMicros() / 1000);
}

/** The names and addresses at which local programs and nearby machines reach this machine. */
function ownHosts(): readonly Host[] {
  const hosts = ["localhost", "127.0.0.1", "::1", os.hostname()].map(readHost).filter((host) => host !== undefined);
  return hosts.filter(({ value }, at) => hosts.findIndex((other) => other.value === value) === at);
}

function filesOf(base: string, { certificate, key }: PemPair): readonly WholeFile[] {
  return [
    { path: `${base}.key`, text: key, mode: secretMode },
    { path: `${base}.crt`, text: certificate, mode: publicMode },
  ];
}

async function rejectExisting(files: readonly WholeFile[], hint: string): Promise<void> {
  for (const file of files) {
    if (await exists(file.path))
      throw new CommandError(`${file.path} already exists and was not overwritten. ${hint}.`);
  }
}

function exists(file: string): Promise<boolean> {
  return fs.lstat(file).then(
    () => true,
    () => false,
  );
}

async function readAuthority(folder: string): Promise<Authority> {
  const [certificateFile, keyFile] = [path.join(folder, "ca.crt"), path.join(folder, "ca.key")];
  const hint = 'Set --authority to the folder with ca.crt and ca.key, or create them with "tailrace certs init"';
  const { certificates } = readCertificates(await readFile(certificateFile, hint));
  const key = decodeText(await readFile(keyFile, hint));
  try {
    return await openAuthority(certificates, key);
  } catch (error) {
    if (!(error instanceof CertificateError)) throw error;
    throw new CommandError(`cannot use the authority in ${folder}. ${error.message}. ${error.todo}.`);
  }
}

async function readCertificateToRenew(file: string) {
  const found = await readCertificateFile(file);
  const problem = problemOf(file, found);
  if (problem !== undefined) throw new CommandError(`cannot renew the certificate: ${problem}`);
  const certificate = present(found.certificates[0], "the validated file has no certificate");
  if (isAuthority(certificate)) return certificate;
  const key = keyFileOf(file);
  if (found.hasKey) {
    throw new CommandError(`cannot renew ${file}: it also contains a private key. Move the key to ${key}.`);
  }
  await fs.access(key).catch(() => {
    throw new CommandError(`cannot renew ${file}: its key is not in ${key}. Move the key there, or issue a new pair.`);
  });
  return certificate;
}

/** `server.crt` has its key in `server.key`. */
function keyFileOf(file: string): string {
  return `${file.replace(/\.(crt|cer|cert|pem)$/i, "")}.key`;
}

async function readCertificateFile(file: string): Promise<CertificateFile> {
  return readCertificates(await readFile(file, "Check the path"));
}

async function readFile(file: string, hint: string): Promise<Uint8Array> {
  try {
    const { size } = await fs.stat(file);
    if (size <= fileMaxBytes) return await fs.readFile(file);
  } catch (error) {
    throw new CommandError(`${diskFailure("cannot read", file, error).message}. ${hint}.`);
  }
  throw new CommandError(`cannot read ${file}: it has more than ${formatCount(fileMaxBytes)} bytes. ${hint}.`);
}

/** Explains why the certificates in a file can't be used. Returns undefined if they can. */
function problemOf(file: string, { certificates, hasKey, corrupt }: CertificateFile): string | undefined {
  if (corrupt > 0) return `${file} has a corrupt certificate. Copy the file again.`;
  if (certificates.length > 0) return undefined;
  if (hasKey) return `${file} has a private key and no certificate. Give the certificate file instead.`;
  return (
    `${file} has no certificate in PEM or DER format. ` +
    `Convert it with "openssl pkcs12 -nokeys" or "openssl pkcs7 -print_certs".`
  );
}

function certificatesIn({ certificate }: PemPair) {
  return readCertificates(new TextEncoder().encode(certificate)).certificates;
}

/** The JSON and the text that report a new certificate. */
function describePair(file: string, keyFile: string, pair: PemPair) {
  const { notAfter } = present(certificatesIn(pair)[0], "the new pair has no certificate");
  return { facts: { file, keyFile, notAfter }, expiry: `valid until ${shortTime(notAfter)}` };
}

function initText({ out, data }: InitOptions, nodeId: string, hosts: readonly Host[]): string {
  const dataFlag = data === defaultDataFolder ? "" : `--data ${shellWord(data)} `;
  const file = (name: string) => shellWord(path.join(out, name));
  const server = serverAddresses(hosts);
  const peer = peerFile(nodeId);
  const named = nodeId === anyNode ? "" : `--node-id ${nodeId} `;
  return `created in ${out}:
  ca.crt, ca.key                      the authority. Anyone with ca.key can issue certificates: keep it off the nodes
  server.crt, server.key              the node presents these to clients; valid for ${hosts.map(({ value }) => value).join(", ")}
  ${`${peer}.crt, ${peer}.key`.padEnd(34)}  the node presents these to other nodes
  client-admin.crt, client-admin.key  for the first administrator

Start the node:
  tailrace serve ${named}${dataFlag}${server.listen}--tls-cert ${file("server.crt")} --tls-key ${file("server.key")} \\
    --client-ca ${file("ca.crt")} --peer-listen ${server.peerListen} \\
    --peer-cert ${file(`${peer}.crt`)} --peer-key ${file(`${peer}.key`)} --peer-ca ${file("ca.crt")}

Call it as the administrator:
  tailrace cluster status --server ${server.url} --ca ${file("ca.crt")} \\
    --cert ${file("client-admin.crt")} --key ${file("client-admin.key")}`;
}

/** Listen addresses and a URL that match the certificate's hosts. By default a node listens on 127.0.0.1. */
function serverAddresses(hosts: readonly Host[]) {
  const local = hosts.find(({ value }) => isLoopback(value) && value !== "::1");
  if (local?.type === "dns" || local?.value === "127.0.0.1") {
    return { listen: "", peerListen: "127.0.0.1:8401", url: `https://${local.value}:8400` };
  }
  const { type, value } = present(local ?? hosts[0], "a certificate has a host");
  const address = value.includes(":") ? `[${value}]` : value;
  const listen = type === "ip" ? address : "0.0.0.0";
  const reached = value.replace(/^\*\./, "node.");
  return {
    listen: `--listen ${shellWord(`${listen}:8400`)} `,
    peerListen: shellWord(`${listen}:8401`),
    url: shellWord(`https://${type === "ip" ? address : reached}:8400`),
  };
}

/** Base name of the files of a peer certificate. */
function peerFile(nodeId: string): string {
  return nodeId === anyNode ? "peer" : `peer-${nodeId}`;
}

function factsText(file: string, facts: ShownFacts): string {
  const rows: [string, string][] = [
    ["file", file],
    ["subject", facts.subject],
    ["policy subject", facts.whyRejected === undefined ? (facts.policySubject ?? "") : `none: ${facts.whyRejected}`],
    ["names", facts.names.join(", ")],
    ["addresses", facts.addresses.join(", ")],
    ["other names", facts.otherNames.join(", ")],
    ["role", roleText(facts)],
    ["issuer", facts.issuer],
    ["serial number", facts.serialNumber],
    ["expires", `${shortTime(facts.notAfter)} (${remainingText(facts)})`],
  ];
  return rows
    .filter(([, value]) => value !== "")
    .map(([name, value]) => `${name.padEnd(15)}${onOneLine(value)}\n`)
    .join("");
}

function roleText({ isAuthority, isServer, isClient, nodeId, roles }: CertificateFacts): string {
  if (isAuthority) return "authority";
  const uses = [...(isServer ? ["server"] : []), ...(isClient ? ["client"] : [])];
  const peer = nodeId === anyNode ? "peer (any node)" : `peer ${nodeId}`;
  return [...(nodeId === undefined ? uses : [peer]), ...roles].join(", ");
}

function remainingText({ notBefore, notAfter }: CertificateFacts): string {
  if (notBefore.getTime() > nowMs()) return `not valid before ${shortTime(notBefore)}`;
  const leftMs = notAfter.getTime() - nowMs();
  if (leftMs <= 0) return "expired";
  if (leftMs < dayMs) return `${formatDuration(leftMs)} left`;
  const days = daysLeft(notAfter);
  return `${formatCount(days)} ${days === 1 ? "day" : "days"} left`;
}

/** Whole days until the certificate expires; negative once it has expired. */
function daysLeft(notAfter: Date): number {
  return Math.floor((notAfter.getTime() - nowMs()) / dayMs);
}

function jsonOf(file: string, facts: ShownFacts) {
  return { file, ...facts, nodeId: facts.nodeId ?? null, daysLeft: daysLeft(facts.notAfter) };
}
