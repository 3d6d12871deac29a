/**
 * Chooses the address that a node advertises by default: the address it listens on or, if that is a wildcard, the
 * machine's first external address.
 * @module
 */
import { writeHostPort } from "../base/host-port.ts";
import type { MachineAddress } from "../host/addresses.ts";

/** The host to advertise for a port that listens on `host`. */
function advertisedHost(host: string, machine: readonly MachineAddress[]): string {
  const family = wildcards[host];
  if (family === undefined) return host;
  const external = machine.filter(({ isInternal }) => !isInternal);
  // The IPv6 wildcard accepts IPv4 connections too.
  const [first] = [...external.filter((one) => one.family === family), ...(family === "IPv6" ? external : [])];
  return first?.address ?? (family === "IPv6" ? "::1" : "127.0.0.1");
}

/** Like `advertisedHost`, but returns `HOST:PORT`. */
export function advertisedAddress(host: string, port: number, machine: readonly MachineAddress[]): string {
  return writeHostPort({ host: advertisedHost(host, machine), port });
}

const wildcards: Readonly<Record<string, MachineAddress["family"]>> = { "0.0.0.0": "IPv4", "::": "IPv6" };
