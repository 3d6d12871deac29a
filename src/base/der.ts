/**
 * Parses the parts of DER certificates that the runtimes don't expose consistently.
 * @module
 */

export interface DerElement {
  readonly tag: number;
  readonly content: Uint8Array;
}

/** Tags in a certificate (RFC 5280, section 4.1). */
const tags = { version: 0xa0, octetString: 4, extensions: 0xa3 };

/** A certificate's fields after the version, in order: serial number, algorithm, issuer, validity, subject and more. */
export function certificateFields(certificate: Uint8Array): DerElement[] {
  const [whole] = elementsOf(certificate);
  const [body] = elementsOf(whole?.content);
  return elementsOf(body?.content).filter(({ tag }) => tag !== tags.version);
}

/**
 * Returns the items of a certificate's extension. Undefined if the certificate doesn't have it.
 * @param id The bytes of the extension's object identifier, in decimal, such as `85,29,17`.
 */
export function extensionItems(certificate: Uint8Array, id: string): DerElement[] | undefined {
  const extensions = certificateFields(certificate).find(({ tag }) => tag === tags.extensions);
  const [list] = elementsOf(extensions?.content);
  const found = elementsOf(list?.content)
    .map(({ content }) => elementsOf(content))
    .find(([name]) => name?.content.join() === id);
  const value = found?.find(({ tag }) => tag === tags.octetString);
  return value && elementsOf(value.content).flatMap(({ content }) => elementsOf(content));
}

export function elementsOf(bytes: Uint8Array = new Uint8Array(0)): DerElement[] {
  const elements: DerElement[] = [];
  for (let at = 0; at + 2 <= bytes.length;) {
    const tag = bytes[at++] ?? 0;
    let length = bytes[at++] ?? 0;
    if (length > 0x7f) {
      const end = at + (length & 0x7f);
      for (length = 0; at < end; at++) length = length * 256 + (bytes[at] ?? 0);
    }
    elements.push({ tag, content: bytes.subarray(at, at + length) });
    at += length;
  }
  return elements;
}
