/**
 * The address guard: decides whether a push may connect to an address. It is pure, and compares only bytes.
 * @module
 */
import { type IpRange, isInAnyRange, isInRange, readIpRange } from "../../base/ip-address.ts";

export interface GuardRules {
  /** The operator's `--push-allow`. */
  readonly allowed: readonly IpRange[];
  /** The addresses at which the destination's port belongs to a node of the cluster. */
  readonly nodes: readonly IpRange[];
  readonly isTls: boolean;
}

/** The operator can allow an address that is `private` or lacks TLS, but none of the others. */
export type Verdict = "passed" | "private" | "withoutTls" | "linkLocal" | "metadata" | "notUnicast" | "node";

const ranges = (...texts: string[]) => texts.map(readIpRange);

const linkLocal = ranges("169.254.0.0/16", "fe80::/10");

/** The metadata services of clouds that are outside the link-local ranges. */
const metadata = ranges(
  "100.100.100.200", // Alibaba Cloud
  "fd00:100::100:200",
  "168.63.129.16", // Azure
  "192.0.0.192", // Oracle Cloud
  "fd00:c1::a9fe:a9fe",
  "fd00:ec2::/32", // AWS
  "fd20:ce::254", // Google Cloud
  "fd00:a9fe:a9fe::1", // Akamai
  "fd00:42::42", // Scaleway
);

/** A connection to the unspecified address would reach this machine. */
const notUnicast = ranges("0.0.0.0/8", "224.0.0.0/4", "255.255.255.255", "::", "ff00::/8");

const unicast = ranges("0.0.0.0/0", "2000::/3");

/** The parts of `unicast` that the internet doesn't route, and the tunnels. */
const special = ranges(
  ...["10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10", "127.0.0.0/8"],
  ...["192.0.0.0/24", "198.18.0.0/15", "240.0.0.0/4", "2001::/23"], // protocols such as Teredo, benchmarks, reserved
  ...["192.0.2.0/24", "198.51.100.0/24", "203.0.113.0/24", "2001:db8::/32", "3fff::/20"], // documentation
  ...["192.88.99.0/24", "2002::/16", "3ffe::/16"], // 6to4, 6bone
);

const mapped: IpRange = { bytes: Uint8Array.of(...new Uint8Array(10), 0xff, 0xff, 0, 0, 0, 0), prefixBits: 96 };
/** NAT64, and the obsolete translated and compatible addresses. Their last four bytes are the IPv4 address. */
const translated = ranges("64:ff9b::/96", "64:ff9b:1::/48", "::ffff:0:0:0/96", "::/96");
const ipv6Loopback = readIpRange("::1");
const sixToFour = readIpRange("2002::/16");
const teredo = readIpRange("2001::/32");

/** @param address 4 or 16 bytes. */
export function judgeAddress(address: Uint8Array, rules: GuardRules): Verdict {
  if (isInRange(address, mapped)) {
    // The kernel connects to the IPv4 address, so only an IPv4 range can allow it. As IPv6, it is never public.
    const ipv4 = address.subarray(12);
    return neverAllowed(ipv4, rules) ?? (isInAnyRange(ipv4, rules.allowed) ? "passed" : "private");
  }
  // An allowed tunnel must not lead to an IPv4 address that is rejected.
  const reached = [address, ...tunnelledIpv4(address)];
  const verdicts = [...reached.map((one) => neverAllowed(one, rules)), ...reached.map((one) => notAllowed(one, rules))];
  return verdicts.find((verdict) => verdict !== undefined) ?? "passed";
}

function tunnelledIpv4(address: Uint8Array): Uint8Array[] {
  if (isInAnyRange(address, translated) && !isInRange(address, ipv6Loopback)) return [address.subarray(12)];
  if (isInRange(address, sixToFour)) return [address.subarray(2, 6)];
  // Teredo has the address of its server, and the inverted address of its client.
  if (isInRange(address, teredo)) return [address.subarray(4, 8), address.subarray(12).map((byte) => ~byte)];
  return [];
}

function neverAllowed(address: Uint8Array, { nodes }: GuardRules): Verdict | undefined {
  if (isInAnyRange(address, linkLocal)) return "linkLocal";
  if (isInAnyRange(address, metadata)) return "metadata";
  if (isInAnyRange(address, notUnicast)) return "notUnicast";
  return isInAnyRange(address, nodes) ? "node" : undefined;
}

function notAllowed(address: Uint8Array, { allowed, isTls }: GuardRules): Verdict | undefined {
  if (isInAnyRange(address, allowed)) return undefined;
  if (!isInAnyRange(address, unicast) || isInAnyRange(address, special)) return "private";
  return isTls ? undefined : "withoutTls";
}
