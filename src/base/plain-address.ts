/** Strips the zone, and converts an IPv4-mapped address to IPv4. */
export function plainAddress(address: string): string {
  const [plain = ""] = address.split("%", 1);
  if (!/:ffff:/i.test(plain) || !URL.canParse(`http://[${plain}]`)) return plain;
  // The URL parser normalizes the address, with the last 32 bits in hexadecimal.
  const [, high, low] = /^\[::ffff:([\da-f]+):([\da-f]+)\]$/.exec(new URL(`http://[${plain}]`).hostname) ?? [];
  if (high === undefined || low === undefined) return plain;
  return [high, low]
    .map((group) => Number.parseInt(group, 16))
    .flatMap((group) => [group >>> 8, group & 0xff])
    .join(".");
}
