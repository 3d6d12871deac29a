/**
 * Stands in for cert-manager: OpenSSL issues the certificates that the rendered Certificate resources request. So the
 * nodes get certificates that tailrace didn't create.
 * @module
 */
import { execFileSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { present } from "../../../../src/base/assert.ts";
import { all, type Manifest } from "./chart.ts";
import type { Secrets } from "./pod.ts";

const extendedUsages: Readonly<Record<string, string>> = { "server auth": "serverAuth", "client auth": "clientAuth" };

/** Adds the secrets that don't exist yet. */
export function issueCertificates(manifests: readonly Manifest[], secrets: Secrets, folder: string): void {
  const authoritiesFirst = all(manifests, "Certificate").sort((a, b) => Number(!a.spec.isCA) - Number(!b.spec.isCA));
  for (const { spec } of authoritiesFirst) {
    const { secretName, commonName, isCA, dnsNames = [], uris = [], usages = [], issuerRef } = spec;
    if (secrets.has(secretName)) continue;
    const issuer = all(manifests, "Issuer").find(({ metadata }) => metadata.name === issuerRef.name);
    const authority = present(issuer, `the issuer ${issuerRef.name} exists`).spec.ca?.secretName;
    const names = [...dnsNames.map((name) => `DNS:${name}`), ...uris.map((uri) => `URI:${uri}`)];
    const extended = usages.flatMap((usage) => extendedUsages[usage] ?? []);
    const extensions = [
      `basicConstraints=critical,CA:${isCA ? "TRUE" : "FALSE"}`,
      `keyUsage=critical,digitalSignature${isCA ? ",keyCertSign" : ""}`,
      ...(names.length > 0 ? [`subjectAltName=${names}`] : []),
      ...(extended.length > 0 ? [`extendedKeyUsage=${extended}`] : []),
    ];
    const args = [
      ...["req", "-x509", "-config", "/dev/null", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-noenc"],
      ...["-subj", `/CN=${commonName}`, "-days", "90", "-keyout", `${secretName}.key`, "-out", `${secretName}.crt`],
      ...(authority === undefined ? [] : ["-CA", `${authority}.crt`, "-CAkey", `${authority}.key`]),
      ...extensions.flatMap((extension) => ["-addext", extension]),
    ];
    execFileSync("openssl", args, { cwd: folder, stdio: "pipe" });
    const read = (name: string) => fs.readFileSync(path.join(folder, name), "utf8");
    secrets.set(secretName, {
      "ca.crt": read(`${authority ?? secretName}.crt`),
      "tls.crt": read(`${secretName}.crt`),
      "tls.key": read(`${secretName}.key`),
    });
  }
}
