/**
 * Reads the content of certificates, whichever tool created them.
 * @module
 */
import "reflect-metadata";
import {
  ExtendedKeyUsage,
  ExtendedKeyUsageExtension,
  SubjectAlternativeNameExtension,
  X509Certificate,
} from "@peculiar/x509";
import { decodeText } from "../base/text-file.ts";
import { isAuthority } from "./authority.ts";
import { nodeIdsIn, rolesIn } from "./identity.ts";
import { pemBlocks } from "./pem.ts";

/** The content of a certificate file. */
export interface CertificateFile {
  readonly certificates: readonly X509Certificate[];
  /** Whether the file contains a private key. */
  readonly hasKey: boolean;
  /** Number of certificates that can't be parsed. */
  readonly corrupt: number;
}

export interface CertificateFacts {
  readonly subject: string;
  readonly issuer: string;
  /** Hexadecimal. */
  readonly serialNumber: string;
  readonly notBefore: Date;
  readonly notAfter: Date;
  /** DNS names. */
  readonly names: readonly string[];
  /** IP addresses. */
  readonly addresses: readonly string[];
  /** Email addresses and URIs, including the URIs that encode `nodeId` and `roles`. */
  readonly otherNames: readonly string[];
  readonly nodeId: string | undefined;
  readonly roles: readonly string[];
  readonly isAuthority: boolean;
  readonly isServer: boolean;
  readonly isClient: boolean;
}

/** Reads one or more certificates in PEM, or one in DER. */
export function readCertificates(bytes: Uint8Array): CertificateFile {
  // DER starts with the tag of a sequence. PEM text is unlikely to start with that byte, the digit 0.
  if (bytes[0] === 0x30) {
    const certificate = parse(Uint8Array.from(bytes));
    return { certificates: certificate === undefined ? [] : [certificate], hasKey: false, corrupt: 0 };
  }
  const blocks = pemBlocks(decodeText(bytes));
  const parsed = blocks
    .filter(({ label }) => /^(X509 |TRUSTED )?CERTIFICATE$/.test(label))
    .map((block) => (block.bytes === undefined ? undefined : parse(block.bytes)));
  const certificates = parsed.filter((certificate) => certificate !== undefined);
  return {
    certificates,
    hasKey: blocks.some(({ label }) => label.endsWith("PRIVATE KEY")),
    corrupt: parsed.length - certificates.length,
  };
}

export function factsOf(certificate: X509Certificate): CertificateFacts {
  const alternatives = certificate.getExtension(SubjectAlternativeNameExtension)?.names.items ?? [];
  const valuesOf = (...types: readonly string[]) =>
    alternatives.filter(({ type }) => types.includes(type)).map(({ value }) => value);
  const uris = valuesOf("url");
  const usages = certificate.getExtension(ExtendedKeyUsageExtension)?.usages;
  // Without the extension, a certificate is valid for any use.
  const isFor = (usage: ExtendedKeyUsage) => usages === undefined || usages.includes(usage);
  const signs = isAuthority(certificate);
  return {
    subject: certificate.subject,
    issuer: certificate.issuer,
    serialNumber: certificate.serialNumber,
    notBefore: certificate.notBefore,
    notAfter: certificate.notAfter,
    names: valuesOf("dns"),
    addresses: valuesOf("ip"),
    otherNames: [...uris, ...valuesOf("email")],
    nodeId: nodeIdsIn(uris)[0],
    roles: rolesIn(uris),
    isAuthority: signs,
    isServer: !signs && isFor(ExtendedKeyUsage.serverAuth),
    isClient: !signs && isFor(ExtendedKeyUsage.clientAuth),
  };
}

function parse(der: Uint8Array<ArrayBuffer>): X509Certificate | undefined {
  try {
    return new X509Certificate(der);
  } catch {
    return undefined;
  }
}
