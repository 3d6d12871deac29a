import { type HostPort, readHostPort } from "../../base/host-port.ts";

/**
 * Parses `HOST:PORT`, with an IPv6 host in brackets. Port 0 means any free port. Returns undefined if the text is
 * invalid.
 */
export function parseAddress(text: string): HostPort | undefined {
  return readHostPort(text, 0);
}
