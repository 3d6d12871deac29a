/**
 * Trusted proxies between clients and a node. They may connect without TLS, and may report a client's address.
 * @module
 */
import { type IpRange, isInAnyRange, readIpAddress, readIpRange } from "../base/ip-address.ts";
import { plainAddress } from "../base/plain-address.ts";
import { RecentValues } from "../base/recent-values.ts";

/** Maximum number of cached results of `has`. An uncached check parses the address. */
const decisionsMax = 10_000;

export class TrustedProxies {
  readonly #ranges: readonly IpRange[];
  readonly #decisions = new RecentValues<boolean>(decisionsMax);

  /** @throws {RangeError} An entry is neither an IP address nor a CIDR range. */
  constructor(entries: readonly string[]) {
    this.#ranges = entries.map(readIpRange);
  }

  has(address: string): boolean {
    const known = this.#decisions.get(address);
    if (known !== undefined) return known;
    const bytes = readIpAddress(plainAddress(address));
    const isTrusted = bytes !== undefined && isInAnyRange(bytes, this.#ranges);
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
  return readIpAddress(address) === undefined ? undefined : address;
}
