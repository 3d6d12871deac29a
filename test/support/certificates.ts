/**
 * Test certificates in files, and requests that trust them.
 * @module
 */
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import * as fs from "node:fs";
import * as https from "node:https";
import * as path from "node:path";
import "reflect-metadata";
import {
  BasicConstraintsExtension,
  type JsonGeneralNames,
  SubjectAlternativeNameExtension,
  X509CertificateGenerator,
} from "@peculiar/x509";
import {
  type Authority,
  type CertificateRequest,
  createAuthority,
  type Host,
  issueCertificate,
  openAuthority,
  type PemPair,
  renewCertificate,
} from "../../src/certs/authority.ts";
import { readCertificates } from "../../src/certs/certificate-facts.ts";
import { toPem } from "../../src/certs/pem.ts";

const dayMs = 86_400_000;

/** Names of the machine that tests run on. */
const localHosts: readonly Host[] = [
  { type: "dns", value: "localhost" },
  { type: "ip", value: "127.0.0.1" },
];

/** Paths of a certificate and its key. */
export interface CertificateFiles {
  readonly cert: string;
  readonly key: string;
}

export type CertificateState = "valid" | "expired" | "future";

export class TestAuthority {
  /** Path of its certificate. */
  readonly ca: string;
  /** Its certificate in PEM. */
  readonly pem: string;
  readonly #folder: string;
  readonly #authority: Authority;

  private constructor(folder: string, pem: string, authority: Authority) {
    this.#folder = folder;
    this.#authority = authority;
    this.pem = pem;
    this.ca = path.join(folder, "ca.crt");
    fs.writeFileSync(this.ca, pem);
  }

  /** Creates an authority, and `folder` for its files. */
  static async create(folder: string): Promise<TestAuthority> {
    fs.mkdirSync(folder, { recursive: true });
    const { certificate, key } = await createAuthority(terms(365 * dayMs));
    return new TestAuthority(
      folder,
      certificate,
      await openAuthority(readCertificates(Buffer.from(certificate)).certificates, key),
    );
  }

  /** Creates an intermediate authority. `root` is its issuer's certificate, in PEM. */
  static async createIntermediate(folder: string): Promise<{ authority: TestAuthority; root: string }> {
    fs.mkdirSync(folder, { recursive: true });
    const keys = await crypto.subtle.generateKey(ecdsa, true, ["sign", "verify"]);
    const extensions = [new BasicConstraintsExtension(true, undefined, true)];
    const draftOfRoot = { name: "CN=root", keys, signingAlgorithm: ecdsa, extensions };
    const root = await X509CertificateGenerator.createSelfSigned(draftOfRoot);
    const [draft] = readCertificates(Buffer.from((await createAuthority(terms(dayMs))).certificate)).certificates;
    assert.ok(draft);
    const { certificate, key } = await renewCertificate(
      { certificate: root, key: keys.privateKey },
      draft,
      terms(dayMs),
    );
    const opened = await openAuthority(readCertificates(Buffer.from(certificate)).certificates, key);
    return { authority: new TestAuthority(folder, certificate, opened), root: toPem("CERTIFICATE", root.rawData) };
  }

  /** Makes a certificate that is valid now, or expired yesterday, or will be valid in two days. */
  make(request: CertificateRequest, state: CertificateState = "valid", lifetimeMs = dayMs): Promise<PemPair> {
    const { nowMs, ...rest } = terms(lifetimeMs);
    const fromMs = { valid: nowMs, expired: nowMs - 2 * dayMs, future: nowMs + 2 * dayMs };
    return issueCertificate(this.#authority, request, { ...rest, nowMs: fromMs[state] });
  }

  /** Makes a certificate for a server, in the files NAME.crt and NAME.key. */
  async server(name = "server", hosts = localHosts): Promise<CertificateFiles> {
    return this.write(name, await this.make({ kind: "server", name, hosts }));
  }

  async peer(nodeId: string, hosts = localHosts): Promise<CertificateFiles> {
    return this.write(`peer-${nodeId}`, await this.make({ kind: "peer", nodeId, hosts }));
  }

  async client(name: string): Promise<CertificateFiles> {
    return this.write(`client-${name}`, await this.make({ kind: "client", name, roles: [] }));
  }

  /** Creates a client certificate with names that tailrace itself never writes, such as no common name. */
  async clientWith(subject: string, names: JsonGeneralNames): Promise<PemPair> {
    const keys = await crypto.subtle.generateKey(ecdsa, true, ["sign", "verify"]);
    const extensions = [new SubjectAlternativeNameExtension(names)];
    const draft = { name: subject, keys, signingAlgorithm: ecdsa, extensions };
    return renewCertificate(this.#authority, await X509CertificateGenerator.createSelfSigned(draft), terms(dayMs));
  }

  write(name: string, { certificate, key }: PemPair): CertificateFiles {
    const files = { cert: path.join(this.#folder, `${name}.crt`), key: path.join(this.#folder, `${name}.key`) };
    fs.writeFileSync(files.cert, certificate);
    fs.writeFileSync(files.key, key, { mode: 0o600 });
    return files;
  }
}

/** A certificate and matching key. The key is so short that Node and Deno reject it. */
export async function makeWeakPair(): Promise<PemPair> {
  const signingAlgorithm = { name: "RSASSA-PKCS1-v1_5", hash: "SHA-256" };
  const publicExponent = Uint8Array.of(1, 0, 1);
  const algorithm = { ...signingAlgorithm, modulusLength: 512, publicExponent };
  const keys = await crypto.subtle.generateKey(algorithm, true, ["sign", "verify"]);
  const certificate = await X509CertificateGenerator.createSelfSigned({ name: "CN=weak", keys, signingAlgorithm });
  const key = await crypto.subtle.exportKey("pkcs8", keys.privateKey);
  return { certificate: toPem("CERTIFICATE", certificate.rawData), key: toPem("PRIVATE KEY", key) };
}

const ecdsa = { name: "ECDSA", namedCurve: "P-256", hash: "SHA-256" };

/** A self-signed certificate without extensions. */
export async function makeSelfSigned(): Promise<PemPair> {
  const keys = await crypto.subtle.generateKey(ecdsa, true, ["sign", "verify"]);
  const options = { name: "CN=localhost", keys, signingAlgorithm: ecdsa };
  const certificate = await X509CertificateGenerator.createSelfSigned(options);
  const key = await crypto.subtle.exportKey("pkcs8", keys.privateKey);
  return { certificate: toPem("CERTIFICATE", certificate.rawData), key: toPem("PRIVATE KEY", key) };
}

/** The certificate of an intermediate authority, in PEM. */
export async function makeIntermediate(): Promise<string> {
  const keys = await crypto.subtle.generateKey(ecdsa, true, ["sign", "verify"]);
  const certificate = await X509CertificateGenerator.create({
    subject: "CN=intermediate",
    issuer: "CN=root",
    publicKey: keys.publicKey,
    signingKey: keys.privateKey,
    signingAlgorithm: ecdsa,
    extensions: [new BasicConstraintsExtension(true, undefined, true)],
  });
  return toPem("CERTIFICATE", certificate.rawData);
}

/** Makes a GET request on a new connection. @throws {Error} if there is no response. */
export function getSecurely(url: string, tls: https.AgentOptions): Promise<{ status: number; body: string }> {
  return new Promise((resolve, reject) => {
    const request = https.get(url, { ...tls, agent: false, timeout: 30_000 }, (answer) => {
      const chunks: Buffer[] = [];
      answer.on("data", (chunk: Buffer) => chunks.push(chunk));
      answer.on("error", reject);
      answer.on("end", () => resolve({ status: answer.statusCode ?? 0, body: Buffer.concat(chunks).toString() }));
    });
    request.on("timeout", () => request.destroy(new Error(`${url} timed out`)));
    request.on("error", reject);
  });
}

/** Makes a GET request, with TLS if there is an authority to trust. */
export async function getText(url: string, ca: string | undefined): Promise<string> {
  return ca === undefined ? await (await fetch(url)).text() : (await getSecurely(url, { ca })).body;
}

function terms(lifetimeMs: number) {
  return { nowMs: Date.now(), lifetimeMs, serialNumber: randomBytes(16).fill(1, 0, 1) };
}
