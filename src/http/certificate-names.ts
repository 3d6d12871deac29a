/**
 * Reads the names in a certificate from its DER encoding. The runtimes return the names joined by commas and line
 * breaks, and Deno doesn't escape those characters within a name. So one name could pass for several, including a role
 * that was never granted.
 * @module
 */
import { certificateFields, type DerElement, elementsOf, extensionItems } from "../base/der.ts";

/** Names of a certificate's holder. */
export interface CertificateNames {
  /** Empty if there is none. */
  readonly commonName: string;
  /** Such as `DNS:example.org` and `URI:tailrace://node/n1`. IP addresses are left out. */
  readonly alternativeNames: readonly string[];
}

/** Object identifiers. */
const ids = { commonName: "85,4,3", alternativeNames: "85,29,17" };
/** Index of the subject: serial number, algorithm, issuer and validity precede it. */
const subjectAt = 4;
/** The kinds of alternative names that are strings. */
const prefixes: ReadonlyMap<number, string> = new Map([
  [0x81, "email:"],
  [0x82, "DNS:"],
  [0x86, "URI:"],
]);
const decoder = new TextDecoder();

export function namesIn(certificate: Uint8Array): CertificateNames {
  return {
    commonName: commonNameIn(certificateFields(certificate)[subjectAt]),
    alternativeNames: (extensionItems(certificate, ids.alternativeNames) ?? []).flatMap(({ tag, content }) => {
      const prefix = prefixes.get(tag);
      return prefix === undefined ? [] : [prefix + decoder.decode(content)];
    }),
  };
}

function commonNameIn(subject: DerElement | undefined): string {
  const [name] = elementsOf(subject?.content)
    .flatMap(({ content }) => elementsOf(content))
    .map(({ content }) => elementsOf(content))
    .filter(([id]) => id?.content.join() === ids.commonName);
  return decoder.decode(name?.[1]?.content);
}
