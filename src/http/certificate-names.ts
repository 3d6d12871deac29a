/**
 * Reads the names in a certificate from its DER encoding. The runtimes return the names joined by commas and line
 * breaks, and Deno doesn't escape those characters within a name. So one name could pass for several, including a role
 * that was never granted.
 * @module
 */
import { certificateFields, type DerElement, elementsOf, extensionItems } from "../base/der.ts";

/** Names of a certificate's holder. */
export interface CertificateNames {
  /** The last common name, which is the most specific one. Empty if there is none, or if it is unclear. */
  readonly commonName: string;
  /** Why the common name is unclear. Completes a sentence that begins with "the certificate". */
  readonly whyUnclear?: string;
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
/** A lenient decoder would map different names to one: it replaces invalid bytes, and drops a byte order mark. */
const utf8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
const teletexTag = 0x14;
/** Bytes for each character, by the tags of TeletexString (Latin-1, as in OpenSSL), UniversalString and BMPString. */
const characterBytes: ReadonlyMap<number, number> = new Map([
  [teletexTag, 1],
  [0x1c, 4],
  [0x1e, 2],
]);
/** Tags of UTF8String, and of the subsets of ASCII: NumericString, PrintableString, IA5String and VisibleString. */
const utf8Tags = [0x0c, 0x12, 0x13, 0x16, 0x1a];

export function namesIn(certificate: Uint8Array): CertificateNames {
  return {
    ...commonNameIn(certificateFields(certificate)[subjectAt]),
    alternativeNames: (extensionItems(certificate, ids.alternativeNames) ?? []).flatMap(({ tag, content }) => {
      const prefix = prefixes.get(tag);
      const name = prefix && fromUtf8(content);
      return name === undefined ? [] : [prefix + name];
    }),
  };
}

function commonNameIn(subject: DerElement | undefined): Pick<CertificateNames, "commonName" | "whyUnclear"> {
  const namesOfParts = elementsOf(subject?.content).map((part) =>
    elementsOf(part.content)
      .map(({ content }) => elementsOf(content))
      .flatMap(([id, value]) => (id?.content.join() === ids.commonName && value !== undefined ? [value] : [])),
  );
  const [name, ...others] = namesOfParts.findLast((names) => names.length > 0) ?? [];
  if (name === undefined) return { commonName: "" };
  // DER sorts the values of one part, so the last one of CN=Users+CN=bob would be "Users".
  if (others.length > 0)
    return { commonName: "", whyUnclear: 'joins several common names with "+", so none is the last' };
  const commonName = textOf(name);
  if (commonName === undefined) return { commonName: "", whyUnclear: "has a common name that is not valid text" };
  return { commonName };
}

function textOf({ tag, content }: DerElement): string | undefined {
  if (utf8Tags.includes(tag)) return fromUtf8(content);
  // Without -utf8, openssl copies the bytes of a UTF-8 terminal into a TeletexString.
  const copied = tag === teletexTag ? fromUtf8(content) : undefined;
  if (copied !== undefined) return copied;
  const width = characterBytes.get(tag);
  if (width === undefined || content.length % width !== 0) return undefined;
  let text = "";
  for (let at = 0; at < content.length; at += width) {
    const point = content.subarray(at, at + width).reduce((sum, byte) => sum * 256 + byte, 0);
    if (point > 0x10ffff || (point >= 0xd800 && point <= 0xdfff)) return undefined;
    text += String.fromCodePoint(point);
  }
  return text;
}

function fromUtf8(bytes: Uint8Array): string | undefined {
  try {
    return utf8.decode(bytes);
  } catch {
    return undefined;
  }
}
