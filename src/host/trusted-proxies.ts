/**
 * Trusted proxies between clients and a node. They may connect without TLS, and may report a client's address.
 * @module
 */
import * as net from "node:net";
import { plainAddress } from "../base/plain-address.ts";
import { RecentValues } from "../base/recent-values.ts";

export const trustedProxiesHint = "Use IP addresses or CIDR ranges, such as 10.0.0.5,192.168.0.0/16,fd00::/8";

/** Maximum number of cached results of `has`. An uncached check takes up to 6 µs on Node and Deno. */
const decisionsMax = 10_000;

export class TrustedProxies {
  /** IPv4 and IPv6 have separate lists, because whether `::/0` covers IPv4 depends on the runtime. */
  readonly #ranges = { ipv4: new net.BlockList(), ipv6: new net.BlockList() };
  readonly #decisions = new RecentValues<boolean>(decisionsMax);

  /** @throws {RangeError} An entry is neither an IP address nor a CIDR range. */
  constructor(entries: readonly string[]) {
    for (const entry of entries) {
      const [, address = "", prefix] = /^([\da-f.:]+)(?:\/(\d{1,3}))?$/i.exec(entry) ?? [];
      const family = familyOf(address);
      const prefixMax = family === "ipv4" ? 32 : 128;
      if (family === undefined || Number(prefix ?? 0) > prefixMax) {
        throw new RangeError(`"${entry.slice(0, 80)}" is neither an IP address nor a CIDR range`);
      }
      if (plainAddress(address) !== address) throw new RangeError(`"${entry}" is an IPv4 address written as IPv6`);
      this.#ranges[family].addSubnet(address, Number(prefix ?? prefixMax), family);
    }
  }

  has(address: string): boolean {
    const known = this.#decisions.get(address);
    if (known !== undefined) return known;
    const plain = plainAddress(address);
    const family = familyOf(plain);
    const isTrusted = family !== undefined && this.#ranges[family].check(plain, family);
    this.#decisions.set(address, isTrusted);
    return isTrusted;
  }

  /**
   * Returns the client's address. Each proxy appends the address of its caller, so the client is the last entry that is
   * not a trusted proxy. Earlier entries may be forged. If a proxy reports no valid address, the proxy itself counts as
   * the client.
   * @param remoteAddress The other end of the connection.
   * @param forwardedFor The header `X-Forwarded-For`; repeated headers are joined with commas.
   */
  clientOf(remoteAddress: string, forwardedFor = ""): string {
    let client = remoteAddress;
    if (!this.has(client)) return client;
    const entries = forwardedFor.split(",").filter((entry) => entry.trim() !== "");
    while (this.has(client)) {
      const address = addressIn(entries.pop() ?? "");
      if (address === undefined) break;
      client = address;
    }
    return client;
  }
}

/** The address in an entry of `X-Forwarded-For`. Some proxies add the port, and then put IPv6 in brackets. */
function addressIn(entry: string): string | undefined {
  const text = entry.trim();
  const [, inBrackets, v4] = /^(?:\[([^\]]*)\](?::\d+)?|([\d.]+):\d+)$/.exec(text) ?? [];
  const address = plainAddress(inBrackets ?? v4 ?? text);
  return familyOf(address) === undefined ? undefined : address;
}

function familyOf(address: string): "ipv4" | "ipv6" | undefined {
  const version = net.isIP(address);
  if (version === 0) return undefined;
  return version === 4 ? "ipv4" : "ipv6";
}
