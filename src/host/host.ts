/**
 * Everything that a node, a repair or a restore gets from its machine. The simulator provides another `Host`.
 * @module
 */
import { createReadStream } from "node:fs";
import * as net from "node:net";
import { buffer } from "node:stream/consumers";
import { type MachineAddress, machineAddresses } from "./addresses.ts";
import { type EventLoop, systemClock } from "./clock.ts";
import type { Disk } from "./disk.ts";
import { type CostlyFileSystem, costlyFileSystem } from "./file-system.ts";
import { memoryLimitBytes } from "./memory-limit.ts";
import { lookupToConnect, resolveHost, resolveHostWithoutRuntime } from "./name-lookup.ts";
import { nodeDisk } from "./node-disk.ts";
import type { SyncListener } from "./node-file.ts";
import { type Random, randomFraction, systemRandom } from "./random.ts";

export interface Host {
  readonly clock: EventLoop;
  readonly random: Random & { readonly fraction: () => number };
  readonly disk: Disk;
  /** The same disk, which also reports how long each sync takes. */
  timedDisk(synced: SyncListener): Disk;
  /** The first `maxBytes` of a file that the operator has named. It may be a pipe. */
  readFile(path: string, maxBytes: number): Promise<Uint8Array>;
  readonly network: Network;
  memoryLimitBytes(): number;
  costlyFileSystem(path: string): CostlyFileSystem | undefined;
}

/** The part of a host that a repair or a restore uses. */
export type OfflineHost = Pick<Host, "clock" | "random" | "disk">;

/** Plain TCP. Connections with TLS are opened by the runtime. */
export interface Sockets {
  createServer(options: net.ServerOpts, accept: (socket: net.Socket) => void): net.Server;
  connect(options: net.TcpNetConnectOpts): net.Socket;
}

export interface Network extends Sockets {
  readonly lookup: net.LookupFunction;
  readonly resolve: (host: string) => Promise<readonly string[]>;
  /** For names that users supply: a slow one must not occupy the runtime's resolver. */
  readonly resolveUntrusted: (host: string) => Promise<readonly string[]>;
  addresses(): readonly MachineAddress[];
}

export const systemHost: Host = {
  clock: systemClock,
  random: { ...systemRandom, fraction: randomFraction },
  disk: nodeDisk(),
  timedDisk: nodeDisk,
  readFile: (path, maxBytes) => buffer(createReadStream(path, { end: maxBytes - 1 })),
  network: {
    createServer: net.createServer,
    connect: net.connect,
    lookup: lookupToConnect,
    resolve: resolveHost,
    resolveUntrusted: resolveHostWithoutRuntime,
    addresses: machineAddresses,
  },
  memoryLimitBytes,
  costlyFileSystem,
};
