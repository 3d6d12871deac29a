import { InvalidArgumentError } from "commander";
import { parseAddress } from "./listen-address.ts";

/** An address at which other nodes can be found. The port defaults to this node's peer port. */
export interface Seed {
  readonly host: string;
  readonly port: number | undefined;
}

/** @throws {InvalidArgumentError} */
export function parseSeed(text: string): Seed {
  const address = parseAddress(text);
  if (address !== undefined && address.port > 0) return address;
  // Validate a bare host by adding a port to it.
  const bareHost = parseAddress(`${text}:1`);
  if (bareHost === undefined || address !== undefined) {
    throw new InvalidArgumentError(
      `"${text}" is not a valid seed. Give NAME, NAME:PORT, 10.0.0.1:PORT or [fd00::1]:PORT.`,
    );
  }
  return { host: bareHost.host, port: undefined };
}
