/**
 * Certificates that openssl writes, for names and chains that `tailrace certs` never creates.
 * @module
 */
import { execFileSync, spawnSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import type { CertificateFiles } from "./certificates.ts";
import { unless } from "./skip.ts";

/** Options for a test that needs openssl. */
export const withOpenssl = unless(spawnSync("openssl", ["version"]).status === 0, "openssl is not installed");

export interface OpensslRequest {
  /** As `-subj` takes it. */
  readonly subject: string;
  /** Without an issuer, the certificate is self-signed. */
  readonly issuer?: CertificateFiles;
  readonly isAuthority?: boolean;
  /** Such as `URI:tailrace://role/admin`. */
  readonly alternativeNames?: string;
  /** The ASN.1 string types that openssl may use. */
  readonly stringMask?: string;
  /** Lets openssl take each byte of the subject for a character. */
  readonly isBytewise?: boolean;
  /** Options for the key and the signature. Default: a key on the curve P-256. */
  readonly options?: readonly string[];
}

/** Writes NAME.crt and NAME.key. */
export function opensslCertificate(folder: string, name: string, request: OpensslRequest): CertificateFiles {
  const { subject, issuer, isAuthority = false, alternativeNames, stringMask = "utf8only", isBytewise } = request;
  const base = path.join(folder, name);
  const files = { cert: `${base}.crt`, key: `${base}.key` };
  const config = [
    ...["[req]", "distinguished_name=name", "x509_extensions=extensions", `string_mask=${stringMask}`, "[name]"],
    ...["[extensions]", `basicConstraints=critical,CA:${isAuthority}`],
    ...(alternativeNames === undefined ? [] : [`subjectAltName=${alternativeNames}`]),
  ];
  fs.writeFileSync(`${base}.cnf`, config.join("\n"));
  const args = [
    ...["req", "-x509", "-config", `${base}.cnf`, "-days", "2", "-subj", subject, ...(isBytewise ? [] : ["-utf8"])],
    ...(request.options ?? ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256"]),
    ...["-nodes", "-keyout", files.key, "-out", files.cert],
    ...(issuer === undefined ? [] : ["-CA", issuer.cert, "-CAkey", issuer.key]),
  ];
  execFileSync("openssl", args, { stdio: "pipe" });
  return files;
}

/** The contents of these certificates' files, one after the other. */
export function pemOf(...certificates: readonly CertificateFiles[]): string {
  return certificates.map(({ cert }) => fs.readFileSync(cert, "utf8")).join("");
}
