/**
 * Certificates and keys in PEM files, read again when the files change.
 * - The files are compared by content: Kubernetes updates them by replacing a symbolic link to their folder, which
 *   `fs.watch` doesn't detect.
 * - A new certificate and key are used only when they match each other, and the certificate passes the checks that the
 *   other end of a connection would make. Until then, the old pair stays in use.
 * @module
 */

import { createPrivateKey, X509Certificate } from "node:crypto";
import { readFile, realpath, stat } from "node:fs/promises";
import { createSecureContext } from "node:tls";
import { barePem } from "../base/credential-text.ts";
import { extensionItems } from "../base/der.ts";
import { every } from "../base/every.ts";
import { HintedError } from "../base/hinted-error.ts";
import { decodeText } from "../base/text-file.ts";
import { errorMessageOf } from "../base/thrown.ts";
import type { TlsPaths } from "../base/tls-options.ts";
import type { Clock, Timer } from "./clock.ts";
import { mountOf } from "./mounts.ts";

/** Contents of the files, as `node:tls` takes them. */
export interface TlsKeys {
  readonly cert: string;
  readonly key: string;
  readonly ca?: string;
}

/** The role of a certificate's holder. A peer is both a server and a client. */
export type CertificateUse = "server" | "client" | "peer";

/** When a certificate is valid, in milliseconds since 1970. */
export interface Validity {
  readonly beginMs: number;
  readonly endMs: number;
}

/** Parsing a certificate is slow, and every health request needs these values. So they are computed once per change. */
interface ParsedCertificates {
  readonly serialNumber: string;
  readonly validity: Validity;
  readonly authorities: readonly Validity[];
}

/** Ways in which a private key may have leaked. */
export interface ExposedKeys {
  /** The key file is world-readable, and is on a writable volume, so an operator could fix its mode. */
  readonly isReadable: boolean;
  /** The authorities' file contains a private key. */
  readonly isInCa: boolean;
}

/** A file can't be used. The message names it. */
export class TlsFileError extends HintedError {
  override readonly name = "TlsFileError";
}

/** Why a certificate in PEM can't be used, and what to do. Undefined if it can. */
export type CertificateCheck = (cert: string) => { readonly why: string; readonly todo: string } | undefined;

/** How often the files are read. */
const readIntervalMs = 5_000;

export interface TlsFilesOptions {
  readonly clock: Clock;
  /** Defaults to `server`. */
  readonly use?: CertificateUse;
  /** Called when the files have changed but can't be used. It is not called again while the reason stays the same. */
  readonly onUnusable: (error: TlsFileError) => void;
}

export class TlsFiles {
  readonly #paths: TlsPaths;
  readonly #options: TlsFilesOptions;
  readonly #listeners = new Set<(changed: readonly string[]) => void>();
  #keys: TlsKeys;
  #parsed: ParsedCertificates;
  #exposedKeys: ExposedKeys;
  #check: CertificateCheck = () => undefined;
  readonly #timer: Timer;
  #reported = "";

  private constructor(paths: TlsPaths, keys: TlsKeys, exposedKeys: ExposedKeys, options: TlsFilesOptions) {
    this.#paths = paths;
    this.#keys = keys;
    this.#parsed = parseCertificates(keys);
    this.#exposedKeys = exposedKeys;
    this.#options = options;
    this.#timer = every(options.clock, readIntervalMs, () => this.#readAgain());
  }

  /** @throws {TlsFileError} */
  static async open(paths: TlsPaths, options: TlsFilesOptions): Promise<TlsFiles> {
    return new TlsFiles(paths, await readKeys(paths, options.use), await exposedKeysIn(paths), options);
  }

  get keys(): TlsKeys {
    return this.#keys;
  }

  get exposedKeys(): ExposedKeys {
    return this.#exposedKeys;
  }

  get paths(): TlsPaths {
    return this.#paths;
  }

  /** The certificate's serial number, in hexadecimal. */
  get serialNumber(): string {
    return this.#parsed.serialNumber;
  }

  get validity(): Validity {
    return this.#parsed.validity;
  }

  /** The validity of each trusted authority. */
  get authorities(): readonly Validity[] {
    return this.#parsed.authorities;
  }

  /**
   * Applies `check` to the current certificate, and to each replacement.
   * @throws {TlsFileError} if the current certificate fails the check.
   */
  checkEach(check: CertificateCheck): void {
    this.#check = check;
    this.#checkCertificate(this.#keys);
  }

  /** Calls `listener` after each change of the keys, with the paths of the files that have changed. */
  onChange(listener: (changed: readonly string[]) => void): void {
    this.#listeners.add(listener);
  }

  close(): void {
    this.#timer.cancel();
  }

  async #readAgain(): Promise<void> {
    try {
      const keys = await readKeys(this.#paths, this.#options.use);
      this.#exposedKeys = await exposedKeysIn(this.#paths);
      const parts = ["cert", "key", "ca"] as const;
      const changed = parts.flatMap((part) => (keys[part] === this.#keys[part] ? [] : (this.#paths[part] ?? [])));
      if (changed.length > 0) {
        this.#checkCertificate(keys);
        this.#checkValidity(keys);
      }
      this.#reported = "";
      if (changed.length === 0) return;
      this.#keys = keys;
      this.#parsed = parseCertificates(keys);
      for (const listener of this.#listeners) listener(changed);
    } catch (error) {
      if (!(error instanceof TlsFileError)) throw error;
      if (error.message !== this.#reported) this.#options.onUnusable(error);
      this.#reported = error.message;
    }
  }

  #checkCertificate({ cert }: TlsKeys): void {
    const problem = this.#check(cert);
    if (problem !== undefined) throw new TlsFileError(problem.why, problem.todo);
  }

  /**
   * Rejects new certificates that are expired or not yet valid, if the current ones are valid.
   * @throws {TlsFileError}
   */
  #checkValidity(keys: TlsKeys): void {
    const nowMs = this.#options.clock.nowMicros() / 1_000;
    const isValid = ({ beginMs, endMs }: Validity) => beginMs <= nowMs && nowMs < endMs;
    const { cert, ca = "" } = this.#paths;
    const files = [
      { path: cert, old: [this.validity], next: [validityOf(keys.cert)] },
      { path: ca, old: this.authorities, next: authoritiesOf(keys) },
    ];
    const unusable = files.find(({ old, next }) => old.some(isValid) && !next.some(isValid));
    if (unusable === undefined) return;
    throw new TlsFileError(
      `The certificate in ${unusable.path} has expired, or is not valid yet`,
      `Compare the times that "tailrace certs show ${unusable.path}" prints with the clock of this machine`,
    );
  }
}

/** @throws {TlsFileError} */
export async function readKeys(paths: TlsPaths, use: CertificateUse = "server"): Promise<TlsKeys> {
  const [certText, keyText] = await Promise.all([readText(paths.cert), readText(paths.key)]);
  const cert = certificatesIn(certText, paths.cert);
  const key = privateKeyIn(keyText, paths.key);
  if (!new X509Certificate(cert).checkPrivateKey(createPrivateKey(key))) {
    throw new TlsFileError(
      `The key in ${paths.key} does not belong to the certificate in ${paths.cert}`,
      hasOnlyAuthorities(cert)
        ? authorityHint
        : "Use a matching pair of files, such as server.crt and server.key. If the file has several certificates, " +
            "the one for this key must be the first",
    );
  }
  checkUse(cert, use, paths.cert);
  const keys = paths.ca === undefined ? { cert, key } : { cert, key, ca: await readAuthorities(paths.ca) };
  checkUsable(keys, paths);
  return keys;
}

/** @throws {TlsFileError} */
async function exposedKeysIn({ key, ca }: TlsPaths): Promise<ExposedKeys> {
  return {
    isReadable: await isNeedlesslyReadable(key),
    isInCa: ca !== undefined && (await readText(ca)).includes("PRIVATE KEY-----"),
  };
}

/** Whether every user can read a file, although an operator could change its mode. */
export async function isNeedlesslyReadable(path: string): Promise<boolean> {
  const mode = await stat(path).then(
    (found) => found.mode,
    () => 0,
  );
  return (mode & 0o004) !== 0 && !(await isReadOnlyVolume(path));
}

/**
 * Kubernetes and Docker mount secrets read-only. The mode of such a file can't be changed, and only the container sees
 * the file, so a warning that it is world-readable would be pointless.
 */
async function isReadOnlyVolume(path: string): Promise<boolean> {
  return mountOf(await realpath(path).catch(() => path))?.isReadOnly === true;
}

/** Checks that the runtime accepts the keys: some runtimes reject weak ones. @throws {TlsFileError} */
function checkUsable(keys: TlsKeys, { cert }: TlsPaths): void {
  try {
    createSecureContext(keys);
  } catch (error) {
    throw new TlsFileError(
      `The certificate in ${cert} can't be used: ${errorMessageOf(error)}`,
      hasOnlyAuthorities(keys.cert)
        ? authorityHint
        : 'Create one with a standard key size, for example with "tailrace certs issue"',
    );
  }
}

const authorityHint =
  "That is the certificate of an authority. Use a certificate that it issued, with its key, such as server.crt and server.key";

function hasOnlyAuthorities(pem: string): boolean {
  return blocksIn(pem).every((block) => new X509Certificate(block).ca);
}

/** Object identifiers of extended key usages (RFC 5280, section 4.2.1.12). */
const usages = { extension: "85,29,37", any: "85,29,37,0", server: "43,6,1,5,5,7,3,1", client: "43,6,1,5,5,7,3,2" };

/** Checks the key usage: if it is wrong, the other side would reject every connection. @throws {TlsFileError} */
function checkUse(cert: string, use: CertificateUse, path: string): void {
  // Without the extension, a certificate is valid for any use.
  const allowed = extensionItems(new X509Certificate(cert).raw, usages.extension)?.map(({ content }) => content.join());
  if (allowed === undefined || allowed.includes(usages.any)) return;
  const needed = use === "peer" ? (["server", "client"] as const) : [use];
  const missing = needed.find((one) => !allowed.includes(usages[one]));
  if (missing === undefined) return;
  throw new TlsFileError(
    `The certificate in ${path} is not for a ${missing}: its extended key usage does not allow that`,
    `Use a ${use} certificate, such as one from "tailrace certs issue ${use}"`,
  );
}

/** @throws {TlsFileError} */
export async function readAuthorities(path: string): Promise<string> {
  const text = certificatesIn(await readText(path), path);
  const certificates = blocksIn(text).map((block) => new X509Certificate(block));
  // A self-signed certificate is its own authority.
  if (certificates.some((certificate) => certificate.ca || certificate.checkIssued(certificate))) return text;
  throw new TlsFileError(
    `${path} has a leaf certificate, but no certificate of an authority`,
    'Use the file of its issuer, such as the ca.crt from "tailrace certs init"',
  );
}

function blocksIn(pem: string): readonly string[] {
  return pem.match(/-----BEGIN[^-]*-----[^-]*-----END[^-]*-----/g) ?? [];
}

function parseCertificates(keys: TlsKeys): ParsedCertificates {
  const { serialNumber } = new X509Certificate(keys.cert);
  return { serialNumber, validity: validityOf(keys.cert), authorities: authoritiesOf(keys) };
}

function authoritiesOf({ ca = "" }: TlsKeys): readonly Validity[] {
  return blocksIn(ca).map(validityOf);
}

function validityOf(pem: string): Validity {
  const { validFrom, validTo } = new X509Certificate(pem);
  return { beginMs: Date.parse(validFrom), endMs: Date.parse(validTo) };
}

async function readText(path: string): Promise<string> {
  let text: string;
  try {
    text = barePem(decodeText(await readFile(path)));
  } catch (error) {
    throw new TlsFileError(
      `Cannot read ${path}: ${errorMessageOf(error)}`,
      "Check the path, and that this process has permission to read the file",
    );
  }
  if (text.trim() === "") throw new TlsFileError(`${path} is empty`, "Copy the file again");
  return text;
}

/**
 * The PEM certificates in a file, without the surrounding text, which Deno can't parse.
 * @throws {TlsFileError} if there is none, or one is invalid.
 */
function certificatesIn(text: string, path: string): string {
  // Also matches a truncated block, so that it is reported.
  const blocks =
    text.match(/-----BEGIN (?:TRUSTED )?CERTIFICATE-----[^-]*(?:-----END (?:TRUSTED )?CERTIFICATE-----)?/g) ?? [];
  if (blocks.length === 0) {
    if (text.includes("PRIVATE KEY-----")) {
      throw new TlsFileError(`${path} has a private key, but no certificate`, "Use the file with the certificate");
    }
    throw new TlsFileError(
      `${path} has no certificate in PEM format`,
      'It must have a line "-----BEGIN CERTIFICATE-----". Convert other formats with "openssl x509 -inform der" or "openssl pkcs12"',
    );
  }
  for (const [i, block] of blocks.entries()) {
    try {
      new X509Certificate(block);
    } catch {
      throw new TlsFileError(`Certificate ${i + 1} in ${path} is corrupt`, "Copy the file again");
    }
  }
  return blocks.map((block) => `${block}\n`).join("");
}

/** The PEM private key in a file, without the file's other content. @throws {TlsFileError} */
function privateKeyIn(text: string, path: string): string {
  const [block = ""] = /-----BEGIN ([A-Z ]*PRIVATE KEY)-----[\s\S]*?-----END \1-----/.exec(text) ?? [];
  try {
    createPrivateKey(block);
    return `${block}\n`;
  } catch {
    if (block.includes("ENCRYPTED")) {
      throw new TlsFileError(
        `The key in ${path} is encrypted`,
        'Remove the passphrase with "openssl pkey", and make the file readable only by the user that runs this process',
      );
    }
    throw new TlsFileError(
      `${path} has no private key in PEM format`,
      "Use the file with the private key of the certificate",
    );
  }
}
