/**
 * Opens a port on every address of a host.
 * @module
 */
import * as dns from "node:dns/promises";
import * as net from "node:net";
import { HintedError } from "../base/hinted-error.ts";
import { writeHostPort } from "../base/host-port.ts";
import { errorCodeOf, errorMessageOf } from "../base/thrown.ts";
import type { EventLoop } from "../host/clock.ts";
import type { Sockets } from "../host/host.ts";

/** The port can't be opened. */
export class ListenError extends HintedError {
  override readonly name = "ListenError";
}

/**
 * With port 0, the port that is picked for a host's first address may be in use on another of its addresses. This many
 * ports are tried.
 */
const freePortAttemptsMax = 10;

/** Another program uses the port. */
export class PortInUseError extends ListenError {}

/** The machine has no such address. */
class NoSuchAddressError extends ListenError {}

/** The listening sockets of a port: one for each address. */
export interface OpenServers {
  readonly servers: readonly net.Server[];
  readonly port: number;
  readonly addresses: readonly string[];
}

/** Listens on all addresses of the host. Port 0 picks a port that is free on each of them. @throws {ListenError} */
export async function openServers(
  host: string,
  port: number,
  accept: (socket: net.Socket) => void,
  sockets: Sockets = net,
): Promise<OpenServers> {
  const create = () => sockets.createServer({ noDelay: true, keepAlive: true, keepAliveInitialDelay: 30_000 }, accept);
  const addresses = await addressesOf(host, port);
  for (let attempt = 1; ; attempt++) {
    try {
      return await listenOn(addresses, host, port, create);
    } catch (error) {
      const isTaken = error instanceof PortInUseError;
      if (!isTaken || port !== 0 || attempt === freePortAttemptsMax) throw error;
    }
  }
}

async function listenOn(
  addresses: readonly string[],
  host: string,
  wantedPort: number,
  create: () => net.Server,
): Promise<OpenServers> {
  const servers: net.Server[] = [];
  const opened: string[] = [];
  let port = wantedPort;
  let missing: ListenError | undefined;
  for (const address of addresses) {
    const server = create();
    try {
      port = await open(server, address, port, host);
      servers.push(server);
      opened.push(address);
    } catch (error) {
      // Skip an address that this machine doesn't have: a name may resolve to an IPv6 address even if IPv6 is disabled.
      if (!(error instanceof NoSuchAddressError)) {
        for (const other of servers) other.close();
        throw error;
      }
      missing = error;
    }
  }
  if (missing !== undefined && servers.length === 0) throw missing;
  return { servers, port, addresses: opened };
}

/** All addresses of a host, of both families. */
export async function addressesOf(host: string, port: number): Promise<readonly string[]> {
  if (net.isIP(host) !== 0 || host.includes("%")) return [host];
  try {
    const found = await dns.lookup(host, { all: true });
    return [...new Set(found.map(({ address }) => address))];
  } catch (error) {
    throw listenError(error, host, host, port);
  }
}

/** Opens a port on one address; resolves with its number. */
function open(server: net.Server, address: string, port: number, host: string): Promise<number> {
  return new Promise((resolve, reject) => {
    server.once("error", (error) => reject(listenError(error, address, host, port)));
    server.listen({ host: address, port }, () => {
      server.removeAllListeners("error");
      server.on("error", () => {});
      const actual = server.address();
      resolve(typeof actual === "object" && actual !== null ? actual.port : port);
    });
  });
}

function listenError(error: unknown, address: string, host: string, port: number): ListenError {
  const what = `Cannot listen on ${writeHostPort({ host, port })}`;
  const isResolved = address !== host;
  switch (errorCodeOf(error)) {
    case "EADDRINUSE":
      return new PortInUseError(
        `${what}: the port is in use${isResolved ? ` on its address ${address}` : ""}`,
        "Stop the program that uses it, or choose another port",
      );
    case "EACCES":
      return new ListenError(`${what}: permission denied`, "Choose a port of 1024 or more");
    case "EADDRNOTAVAIL":
    case "EAFNOSUPPORT":
    case "ENOTFOUND":
    case "EAI_AGAIN":
      return new NoSuchAddressError(
        `${what}: this machine has no such address${isResolved ? `: ${address}` : ""}`,
        "Use 127.0.0.1 for this machine only, or 0.0.0.0 for all its IPv4 addresses",
      );
    default:
      return new ListenError(`${what}: ${errorMessageOf(error)}`, "Choose another host or port");
  }
}

/** An iteration of the event loop that is this short leaves almost no time for a connection to arrive. */
const shortIterationMs = 0.2;
const acceptsMaxMs = 250;

/**
 * Resolves at a good moment to close the servers: after a short iteration of the event loop without a new connection. The
 * kernel resets connections that wait to be accepted, and their clients may have sent requests already.
 */
export async function afterPendingAccepts(servers: readonly net.Server[], clock: EventLoop): Promise<void> {
  let isBusy = servers.length > 0;
  const accepted = () => {
    isBusy = true;
  };
  const nextIteration = () => new Promise<void>((resolve) => clock.nextIteration(resolve));
  for (const server of servers) server.on("connection", accepted);
  const endMs = clock.monotonicMs() + acceptsMaxMs;
  // The rest of the current iteration may not poll the sockets.
  if (isBusy) await nextIteration();
  while (isBusy && clock.monotonicMs() < endMs) {
    const startMs = clock.monotonicMs();
    isBusy = false;
    await nextIteration();
    isBusy ||= clock.monotonicMs() - startMs > shortIterationMs;
  }
  for (const server of servers) server.off("connection", accepted);
}
