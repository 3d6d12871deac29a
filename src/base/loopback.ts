/** Whether a host name or address is loopback. An IPv6 address may be in brackets. */
export function isLoopback(host: string): boolean {
  const plain = host.toLowerCase().replace(/^\[|\]$/g, "");
  return (
    /^(.+\.)?localhost\.?$/.test(plain) ||
    plain === "::1" ||
    /^(::ffff:)?127\.\d+\.\d+\.\d+$/.test(plain) ||
    // The form in which a URL parser writes IPv4-mapped 127.0.0.0/8.
    /^::ffff:7f[0-9a-f]{2}:[0-9a-f]{1,4}$/.test(plain)
  );
}
