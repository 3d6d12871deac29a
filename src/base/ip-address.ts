/**
 * IP addresses and CIDR ranges as bytes: 4 for IPv4, 16 for IPv6. An address has many spellings, but one value.
 * @module
 */
import { plainAddress } from "./plain-address.ts";

export interface IpRange {
  readonly bytes: Uint8Array;
  readonly prefixBits: number;
}

export const ipRangesHint = "Use IP addresses or CIDR ranges, such as 10.0.0.5,192.168.0.0/16,fd00::/8";

const ipv4 = /^(?:(?:25[0-5]|2[0-4]\d|1\d\d|[1-9]?\d)(?:\.(?!$)|$)){4}$/;

/** Undefined unless the text is an address in a standard notation, without brackets and zone. */
export function readIpAddress(text: string): Uint8Array | undefined {
  if (ipv4.test(text)) return Uint8Array.from(text.split("."), Number);
  if (!/^[\da-f.:]+$/i.test(text) || !URL.canParse(`http://[${text}]`)) return undefined;
  // The URL parser writes all groups in hexadecimal.
  const [before = [], after = []] = new URL(`http://[${text}]`).hostname
    .slice(1, -1)
    .split("::")
    .map((half) => (half === "" ? [] : half.split(":").map((group) => Number.parseInt(group, 16))));
  const groups = [...before, ...new Array<number>(8 - before.length - after.length).fill(0), ...after];
  return Uint8Array.from(groups.flatMap((group) => [group >>> 8, group & 0xff]));
}

/** @throws {RangeError} The text is neither an IP address nor a CIDR range. */
export function readIpRange(text: string): IpRange {
  const [, address = "", prefix] = /^([^/]+)(?:\/(\d{1,3}))?$/.exec(text) ?? [];
  const bytes = readIpAddress(address);
  if (bytes === undefined || Number(prefix ?? 0) > 8 * bytes.length) {
    throw new RangeError(`"${text.slice(0, 80)}" is neither an IP address nor a CIDR range`);
  }
  if (plainAddress(address) !== address) throw new RangeError(`"${text}" is an IPv4 address written as IPv6`);
  return { bytes, prefixBits: Number(prefix ?? 8 * bytes.length) };
}

/** An IPv6 range covers no IPv4 address, not even `::/0`. */
export function isInRange(address: Uint8Array, { bytes, prefixBits }: IpRange): boolean {
  if (address.length !== bytes.length) return false;
  for (let at = 0; 8 * at < prefixBits; at++) {
    const ignoredBits = Math.max(8 * (at + 1) - prefixBits, 0);
    if (((address[at] ?? 0) ^ (bytes[at] ?? 0)) >>> ignoredBits !== 0) return false;
  }
  return true;
}

export function isInAnyRange(address: Uint8Array, ranges: readonly IpRange[]): boolean {
  return ranges.some((range) => isInRange(address, range));
}
