/**
 * Identifies unauthenticated clients by their address, since nothing else is known about them.
 * @module
 */

/**
 * Networks in which unrelated clients share a /64: private ones (fc00::/7), as on Fly.io and in Kubernetes, and the
 * IPv4 internet behind NAT64 (64:ff9b::/96).
 */
const sharedNetworks = /^(?:f[cd][\da-f]{2}|64:ff9b:0:0:0:0):/;

/**
 * The part of an address that identifies a client: all of an IPv4 or private IPv6 address, or the first 64 bits of a
 * public IPv6 address, since a client there usually controls a whole /64 network. Empty if the runtime doesn't know the
 * address: all such clients count as a single client.
 */
export function networkOf(address: string): string {
  const [, v4] = /^(?:::ffff:)?(\d+\.\d+\.\d+\.\d+)$/i.exec(address) ?? [];
  if (v4 !== undefined) return v4;
  const [plain = ""] = address.split("%", 1);
  if (!plain.includes(":")) return address;
  const [head = "", tail] = plain.toLowerCase().split("::", 2);
  const before = head === "" ? [] : head.split(":");
  const after = tail === undefined || tail === "" ? [] : tail.split(":");
  const zeros = tail === undefined ? [] : Array.from({ length: 8 - before.length - after.length }, () => "0");
  const groups = [...before, ...zeros, ...after].map((group) => group.replace(/^0+(?=.)/, ""));
  const whole = groups.join(":");
  return sharedNetworks.test(whole) ? whole : `${groups.slice(0, 4).join(":")}::/64`;
}
