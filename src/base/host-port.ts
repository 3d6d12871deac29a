export interface HostPort {
  /** A name or an address. An IPv6 address has no brackets. */
  readonly host: string;
  readonly port: number;
}

/**
 * Parses `HOST:PORT`, with an IPv6 address in brackets. Returns undefined if the text is invalid.
 * @param minPort 0 allows port 0, which picks a free port.
 */
export function readHostPort(text: string, minPort: 0 | 1 = 1): HostPort | undefined {
  const [, inBrackets, plain, digits] = /^(?:\[([0-9a-fA-F:.]+(?:%\w+)?)\]|([^:[\]/\s@]+)):(\d{1,5})$/.exec(text) ?? [];
  const host = inBrackets ?? plain;
  const port = Number(digits);
  return host === undefined || port < minPort || port > 65_535 ? undefined : { host, port };
}

export function writeHostPort({ host, port }: HostPort): string {
  return `${host.includes(":") ? `[${host}]` : host}:${port}`;
}
