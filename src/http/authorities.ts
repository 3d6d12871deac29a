/**
 * The certificate authorities that one end of a connection trusts. The runtime verifies a chain only during the
 * handshake. This module finds out which keys and dates that verdict rests on, so that it can be withdrawn later.
 * @module
 */
import { constants, hash, verify, X509Certificate } from "node:crypto";
import type { DetailedPeerCertificate, SecureContextOptions } from "node:tls";
import { certificateFields, elementsOf } from "../base/der.ts";
import type { TlsKeys } from "../host/tls-files.ts";

/** The facts on which the trust in a certificate depends. */
export interface Chain {
  /** Fingerprints of the keys that vouch for the certificate: its issuer's key, that of the next issuer, and so on. */
  readonly signers: readonly string[];
  /** The earliest expiry among the certificate and its issuers, up to the first trusted authority. */
  readonly expiresMs: number;
}

/** Limit on the issuers of a certificate. */
const issuersMax = 10;
/** Index of the public key among a certificate's fields. */
const publicKeyAt = 5;
/** The trust settings that OpenSSL reads after a certificate, in DER: trusted for TLS servers and clients. */
const trustedForTls = Buffer.from("3016301406082b0601050507030106082b06010505070302", "hex");
const isNode = !("Bun" in globalThis || "Deno" in globalThis);

const parsed = new WeakMap<Partial<TlsKeys>, Authorities>();

/** The authorities in `keys.ca`. They are parsed once for each version of the files. */
export function authoritiesOf(keys: Partial<TlsKeys>): Authorities {
  const known = parsed.get(keys);
  if (known !== undefined) return known;
  const authorities = new Authorities(keys.ca);
  parsed.set(keys, authorities);
  return authorities;
}

export class Authorities {
  /** The options with which a TLS server or client trusts these authorities. */
  readonly tlsOptions: SecureContextOptions;
  readonly #certificates: readonly X509Certificate[];
  readonly #fingerprints: ReadonlySet<string>;

  constructor(pem: string | undefined) {
    const blocks = pem?.match(/-----BEGIN[^-]*-----[^-]*-----END[^-]*-----/g) ?? [];
    this.#certificates = blocks.map((block) => new X509Certificate(block));
    this.#fingerprints = new Set(this.#certificates.map(fingerprintOf));
    this.tlsOptions = pem === undefined ? {} : trusting(pem, this.#certificates);
  }

  /** Whether any of these keys belongs to a trusted authority. */
  hasAny(signers: readonly string[]): boolean {
    return signers.some((signer) => this.#fingerprints.has(signer));
  }

  /** Follows the signatures from a certificate upwards. The other end chose the chain, so each link is verified. */
  chainOf(presented: DetailedPeerCertificate): Chain {
    let certificate = new X509Certificate(presented.raw);
    // An authority may have several certificates for one key. The one that lasts longest counts.
    const candidates = [...this.#certificates, ...issuersSentWith(presented)].sort((a, b) => endOf(b) - endOf(a));
    const signers: string[] = [];
    let expiresMs = endOf(certificate);
    while (signers.length < issuersMax) {
      const issuer = candidates.find((candidate) => this.#hasIssued(candidate, certificate));
      if (issuer === undefined || signers.includes(fingerprintOf(issuer))) break;
      if (!this.hasAny(signers)) expiresMs = Math.min(expiresMs, endOf(issuer));
      signers.push(fingerprintOf(issuer));
      certificate = issuer;
    }
    return { signers, expiresMs };
  }

  #hasIssued(issuer: X509Certificate, certificate: X509Certificate): boolean {
    if (certificate.raw.equals(issuer.raw) && this.#certificates.includes(issuer)) {
      return certificate.issuer === certificate.subject;
    }
    if (!certificate.checkIssued(issuer) || !(issuer.ca || this.#certificates.includes(issuer))) return false;
    return holds(() => certificate.verify(issuer.publicKey)) || hasOtherSignature(certificate, issuer);
  }
}

/** Deno's `X509Certificate.verify` supports neither RSA-PSS nor the curve P-521. */
function hasOtherSignature({ raw }: X509Certificate, issuer: X509Certificate): boolean {
  const { content: parts = raw } = elementsOf(raw)[0] ?? {};
  const [body, , signature] = elementsOf(parts);
  if (body === undefined || signature === undefined) return false;
  const signed = parts.subarray(0, body.content.byteOffset + body.content.length - parts.byteOffset);
  const isSignedWith = (bits: number) => {
    const { publicKey: key } = issuer;
    const pss =
      key.asymmetricKeyType === "ec" ? {} : { padding: constants.RSA_PKCS1_PSS_PADDING, saltLength: bits / 8 };
    // The first byte of a bit string counts its unused bits.
    return verify(`sha${bits}`, signed, { key, ...pss }, signature.content.subarray(1));
  };
  return [256, 384, 512].some((bits) => holds(() => isSignedWith(bits)));
}

/** A runtime throws if it doesn't know a type of key. */
function holds(check: () => boolean): boolean {
  try {
    return check();
  } catch {
    return false;
  }
}

/**
 * Deno trusts an intermediate authority without its root. Bun does so with an option, which Node's servers ignore: Node
 * needs trust settings in the certificate, which the other two can't read.
 */
function trusting(pem: string, all: readonly X509Certificate[]): SecureContextOptions {
  const withoutRoot = all.filter((one) => one.ca && !all.some((other) => one.checkIssued(other)));
  if (withoutRoot.length === 0) return { ca: pem };
  if (!isNode) return { ca: pem, allowPartialTrustChain: true };
  // OpenSSL keeps the first copy of a certificate.
  return { ca: withoutRoot.map(withTrustSettings).join("") + pem };
}

function withTrustSettings({ raw }: X509Certificate): string {
  const lines = Buffer.concat([raw, trustedForTls])
    .toString("base64")
    .replace(/.{1,64}/g, "$&\n");
  return `-----BEGIN TRUSTED CERTIFICATE-----\n${lines}-----END TRUSTED CERTIFICATE-----\n`;
}

function issuersSentWith(presented: DetailedPeerCertificate): readonly X509Certificate[] {
  const sent = new Set<DetailedPeerCertificate>();
  // A root is its own issuer.
  let issuer: DetailedPeerCertificate | undefined = presented.issuerCertificate;
  while (issuer?.raw !== undefined && !sent.has(issuer) && sent.size < issuersMax) {
    sent.add(issuer);
    issuer = issuer.issuerCertificate;
  }
  return [...sent].map(({ raw }) => new X509Certificate(raw));
}

/** Access tokens store this value: see `TokenCreator.signers` in storage.proto. */
function fingerprintOf({ raw }: X509Certificate): string {
  return hash("sha256", certificateFields(raw)[publicKeyAt]?.content ?? raw, "base64url").slice(0, 22);
}

function endOf({ validTo }: X509Certificate): number {
  return Date.parse(validTo);
}
