/**
 * Parses the header of the PROXY protocol, versions 1 and 2. A proxy that forwards TCP sends it before the client's
 * first byte, to report the client's address.
 * @see https://www.haproxy.org/download/1.8/doc/proxy-protocol.txt
 * @module
 */
import { readIpAddress } from "../base/ip-address.ts";
import { plainAddress } from "../base/plain-address.ts";

export type ProxyHeader =
  /** The bytes begin with something else. */
  | { readonly kind: "absent" }
  | { readonly kind: "incomplete" }
  | { readonly kind: "invalid"; readonly why: string }
  | {
      readonly kind: "complete";
      readonly lengthBytes: number;
      /** Undefined for the proxy's own connections, such as health checks, and for clients without an IP address. */
      readonly clientAddress: string | undefined;
    };

const textSignature = Buffer.from("PROXY ");
const binarySignature = Buffer.from("\r\n\r\n\0\r\nQUIT\n");
/** The protocol's limit for version 1, with the line end. */
const textHeaderMaxBytes = 107;
/** Version 2 may carry extensions, which are skipped. Those of common proxies take a few hundred bytes at most. */
const binaryHeaderMaxBytes = 4096;
/** The signature, the version and command, the address family and transport, and the length of the rest. */
const binaryFixedBytes = 16;

/** @param head The first bytes of a connection. */
export function parseProxyHeader(head: Buffer): ProxyHeader {
  if (mayBeginWith(head, textSignature)) return parseText(head);
  if (mayBeginWith(head, binarySignature)) return parseBinary(head);
  return { kind: "absent" };
}

function mayBeginWith(head: Buffer, signature: Buffer): boolean {
  return head.subarray(0, signature.length).equals(signature.subarray(0, head.length));
}

function parseText(head: Buffer): ProxyHeader {
  const lineEnd = head.subarray(0, textHeaderMaxBytes).indexOf("\r\n");
  if (lineEnd === -1) {
    if (head.length < textHeaderMaxBytes) return { kind: "incomplete" };
    return { kind: "invalid", why: `it is longer than ${textHeaderMaxBytes} bytes (textHeaderMaxBytes)` };
  }
  const line = head.toString("latin1", 0, lineEnd);
  const lengthBytes = lineEnd + 2;
  if (/^PROXY UNKNOWN( |$)/.test(line)) return { kind: "complete", lengthBytes, clientAddress: undefined };
  const [, version, source = ""] = /^PROXY TCP([46]) ([\da-fA-F.:]+) \S+ \d{1,5} \d{1,5}$/.exec(line) ?? [];
  // `net.isIP` accepts addresses on which Bun's URL parser throws, such as a:b:c::1:1.2.3.4.
  const isValid = readIpAddress(source)?.length === (version === "4" ? 4 : 16);
  if (!isValid) return { kind: "invalid", why: "it has no valid addresses and ports" };
  return { kind: "complete", lengthBytes, clientAddress: canonical(source) };
}

function parseBinary(head: Buffer): ProxyHeader {
  if (head.length < binaryFixedBytes) return { kind: "incomplete" };
  const [command, family] = [head.readUInt8(12), head.readUInt8(13) >> 4];
  const isLocal = command === 0x20;
  if (!isLocal && command !== 0x21) return { kind: "invalid", why: "its version or command is unknown" };
  const lengthBytes = binaryFixedBytes + head.readUInt16BE(14);
  if (lengthBytes > binaryHeaderMaxBytes) {
    return { kind: "invalid", why: `it is longer than ${binaryHeaderMaxBytes} bytes (binaryHeaderMaxBytes)` };
  }
  if (head.length < lengthBytes) return { kind: "incomplete" };
  // Family 0 is unspecified, 1 is IPv4, 2 is IPv6, and 3 is a Unix socket.
  if (isLocal || family === 0 || family === 3) return { kind: "complete", lengthBytes, clientAddress: undefined };
  if (family > 3) return { kind: "invalid", why: "its address family is unknown" };
  // Two addresses and two ports follow. The client's address comes first.
  const addressBytes = family === 1 ? 4 : 16;
  if (lengthBytes < binaryFixedBytes + 2 * addressBytes + 4) return { kind: "invalid", why: "it lacks its addresses" };
  const source = head.subarray(binaryFixedBytes, binaryFixedBytes + addressBytes);
  const text = family === 1 ? source.join(".") : source.toString("hex").replace(/(.{4})(?=.)/g, "$1:");
  return { kind: "complete", lengthBytes, clientAddress: canonical(text) };
}

/** The shortest form of an address. The URL parser knows it for IPv6. */
function canonical(address: string): string {
  return address.includes(":") ? plainAddress(new URL(`http://[${address}]`).hostname.slice(1, -1)) : address;
}
