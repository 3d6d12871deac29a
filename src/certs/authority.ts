/**
 * Creates a certificate authority, and issues certificates for servers, peers and clients.
 * - Keys are ECDSA P-256. An authority from another tool may have any key that WebCrypto supports.
 * - Time and serial numbers are arguments. Key generation is the only source of randomness.
 * @module
 */
import "reflect-metadata";
import {
  AuthorityKeyIdentifierExtension,
  BasicConstraintsExtension,
  ExtendedKeyUsage,
  ExtendedKeyUsageExtension,
  type Extension,
  type JsonGeneralName,
  type JsonName,
  KeyUsageFlags,
  KeyUsagesExtension,
  type Name,
  SubjectAlternativeNameExtension,
  SubjectKeyIdentifierExtension,
  type X509Certificate,
  X509CertificateGenerator,
} from "@peculiar/x509";
import { CertificateError } from "./certificate-error.ts";
import { nodeUri, roleUri } from "./identity.ts";
import { pemBlocks, toPem } from "./pem.ts";

/** A certificate and its private key, each in PEM. */
export interface PemPair {
  readonly certificate: string;
  readonly key: string;
}

/** A certificate authority with its signing key. */
export interface Authority {
  readonly certificate: X509Certificate;
  readonly key: CryptoKey;
}

/** The validity period and serial number of a new certificate. */
export interface Terms {
  readonly nowMs: number;
  /** Counted from `nowMs`. A certificate never outlives its authority. */
  readonly lifetimeMs: number;
  /** 16 random bytes. */
  readonly serialNumber: Uint8Array;
}

/** A DNS name or IP address of a server. */
export interface Host {
  readonly type: "dns" | "ip";
  readonly value: string;
}

export type CertificateRequest =
  | { readonly kind: "server"; readonly name: string; readonly hosts: readonly Host[] }
  | { readonly kind: "peer"; readonly nodeId: string; readonly hosts: readonly Host[] }
  | { readonly kind: "client"; readonly name: string; readonly roles: readonly string[] };

/** Certificates are backdated by this much, because the clocks of other machines may lag. */
const clockLagMaxMs = 3_600_000;

const keyAlgorithm = { name: "ECDSA", namedCurve: "P-256" };
const hash = "SHA-256";

/**
 * Extensions that a renewed certificate keeps: key usage, alternative names, basic constraints and extended key usage.
 */
const keptExtensions = ["2.5.29.15", "2.5.29.17", "2.5.29.19", "2.5.29.37"];

const usages = {
  server: [ExtendedKeyUsage.serverAuth],
  peer: [ExtendedKeyUsage.serverAuth, ExtendedKeyUsage.clientAuth],
  client: [ExtendedKeyUsage.clientAuth],
};

export async function createAuthority(terms: Terms): Promise<PemPair> {
  const keys = await generateKeys();
  // Two authorities may be trusted at once, so each needs a distinct name.
  const name = commonName(`tailrace authority ${hexOf(terms.serialNumber.subarray(0, 4))}`);
  const certificate = await X509CertificateGenerator.createSelfSigned({
    name,
    keys,
    serialNumber: hexOf(terms.serialNumber),
    notBefore: notBefore(terms),
    notAfter: new Date(terms.nowMs + terms.lifetimeMs),
    signingAlgorithm: { ...keyAlgorithm, hash },
    extensions: [
      new BasicConstraintsExtension(true, 0, true),
      new KeyUsagesExtension(KeyUsageFlags.keyCertSign | KeyUsageFlags.cRLSign, true),
      await SubjectKeyIdentifierExtension.create(keys.publicKey),
    ],
  });
  return pemPair(certificate, keys.privateKey);
}

/**
 * Finds the certificate that matches an authority's key.
 * @param certificates All certificates in the authority's file, which may include those of other trusted authorities.
 * @throws {CertificateError} if the key can't be read, or matches none of the authority certificates.
 */
export async function openAuthority(certificates: readonly X509Certificate[], keyPem: string): Promise<Authority> {
  const authorities = certificates.filter(isAuthority);
  if (authorities.length === 0) {
    throw new CertificateError(
      "Its certificate file contains no CA certificate",
      "Name a folder with ca.crt and ca.key",
    );
  }
  const der = privateKeyIn(keyPem);
  for (const certificate of authorities) {
    const key = await keyOf(certificate, der);
    if (key !== undefined) return { certificate, key };
  }
  throw new CertificateError("Its key belongs to none of its certificates", "Restore the matching ca.crt and ca.key");
}

/** @throws {CertificateError} The authority has expired. */
export function issueCertificate(authority: Authority, request: CertificateRequest, terms: Terms): Promise<PemPair> {
  const names = alternativeNames(request);
  return sign(authority, commonName(request.kind === "peer" ? request.nodeId : request.name), terms, [
    new BasicConstraintsExtension(false, undefined, true),
    new KeyUsagesExtension(KeyUsageFlags.digitalSignature, true),
    new ExtendedKeyUsageExtension(usages[request.kind]),
    ...(names.length === 0 ? [] : [new SubjectAlternativeNameExtension(names)]),
  ]);
}

/**
 * Issues a certificate with the subject, names, roles and usages of another one, and with a new key.
 * @throws {CertificateError} The authority has expired.
 */
export function renewCertificate(authority: Authority, old: X509Certificate, terms: Terms): Promise<PemPair> {
  const kept = old.extensions.filter(({ type }) => keptExtensions.includes(type));
  return sign(authority, old.subjectName, terms, kept);
}

/** Whether the authority signed the certificate. */
export function isIssuedBy({ certificate }: Authority, issued: X509Certificate): Promise<boolean> {
  return issued.verify({ publicKey: certificate.publicKey, signatureOnly: true }).catch(() => false);
}

/** Whether the certificate may sign other certificates. */
export function isAuthority(certificate: X509Certificate): boolean {
  return certificate.getExtension(BasicConstraintsExtension)?.ca === true;
}

async function sign(
  authority: Authority,
  subject: JsonName | Name,
  terms: Terms,
  extensions: readonly Extension[],
): Promise<PemPair> {
  const { notAfter: authorityEnd, subject: authorityName, subjectName: issuer } = authority.certificate;
  if (authorityEnd.getTime() <= terms.nowMs) {
    throw new CertificateError(
      `The authority "${authorityName}" expired on ${authorityEnd.toISOString().slice(0, 10)}`,
      'Create a new authority with "tailrace certs init --out FOLDER"',
    );
  }
  const keys = await generateKeys();
  const authorityKeyId = authority.certificate.getExtension(SubjectKeyIdentifierExtension)?.keyId;
  const certificate = await X509CertificateGenerator.create({
    subject,
    issuer,
    publicKey: keys.publicKey,
    signingKey: authority.key,
    signingAlgorithm: { name: authority.key.algorithm.name, hash },
    serialNumber: hexOf(terms.serialNumber),
    notBefore: notBefore(terms),
    notAfter: new Date(Math.min(terms.nowMs + terms.lifetimeMs, authorityEnd.getTime())),
    extensions: [
      ...extensions,
      await SubjectKeyIdentifierExtension.create(keys.publicKey),
      authorityKeyId === undefined
        ? await AuthorityKeyIdentifierExtension.create(authority.certificate.publicKey)
        : new AuthorityKeyIdentifierExtension(authorityKeyId),
    ],
  });
  return pemPair(certificate, keys.privateKey);
}

function alternativeNames(request: CertificateRequest): JsonGeneralName[] {
  const url = (value: string): JsonGeneralName => ({ type: "url", value });
  switch (request.kind) {
    case "server":
      return [...request.hosts];
    case "peer":
      return [...request.hosts, url(nodeUri(request.nodeId))];
    case "client":
      return request.roles.map((role) => url(roleUri(role)));
  }
}

function commonName(name: string): JsonName {
  return [{ CN: [name] }];
}

function notBefore({ nowMs }: Terms): Date {
  return new Date(nowMs - clockLagMaxMs);
}

function hexOf(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString("hex");
}

async function generateKeys(): Promise<CryptoKeyPair> {
  return crypto.subtle.generateKey(keyAlgorithm, true, ["sign", "verify"]);
}

async function pemPair(certificate: X509Certificate, key: CryptoKey): Promise<PemPair> {
  const pkcs8 = await crypto.subtle.exportKey("pkcs8", key);
  return { certificate: toPem("CERTIFICATE", certificate.rawData), key: toPem("PRIVATE KEY", pkcs8) };
}

/** The key in PKCS#8, the only form that WebCrypto reads. */
function privateKeyIn(pem: string): Uint8Array<ArrayBuffer> {
  const block = pemBlocks(pem).find(({ label }) => label.endsWith("PRIVATE KEY"));
  if (block !== undefined && block.label !== "PRIVATE KEY") {
    throw new CertificateError(
      `Its key is encrypted or in a legacy format ("${block.label}")`,
      'Convert it with "openssl pkcs8 -topk8 -nocrypt -in OLD.key -out ca.key"',
    );
  }
  if (block?.bytes === undefined) {
    throw new CertificateError("Its key file has no complete private key in PEM format", "Restore the file");
  }
  return block.bytes;
}

/** The key, if it belongs to the certificate. */
async function keyOf(certificate: X509Certificate, der: Uint8Array<ArrayBuffer>): Promise<CryptoKey | undefined> {
  const algorithm = { ...certificate.publicKey.algorithm, hash };
  try {
    const key = await crypto.subtle.importKey("pkcs8", der, algorithm, false, ["sign"]);
    const publicKey = await certificate.publicKey.export(algorithm, ["verify"]);
    const signature = await crypto.subtle.sign(algorithm, key, certificate.rawData);
    return (await crypto.subtle.verify(algorithm, publicKey, signature, certificate.rawData)) ? key : undefined;
  } catch {
    // The key's algorithm differs from the certificate's.
    return undefined;
  }
}
