/**
 * TCP in virtual time. A connection loses nothing: a cut link holds its segments until it heals.
 * - A process that ends resets its connections. A machine without power is silent, and resets them when it is back.
 * - The kernel of a paused process still accepts connections and data.
 * @module
 */
import { EventEmitter } from "node:events";
import type * as net from "node:net";
import { Duplex } from "node:stream";
import type { Network } from "../../host/host.ts";
import type { SimRandom } from "../common/random.ts";
import type { Process, World } from "./world.ts";

/** A fault of the links from some addresses to others. */
export interface LinkFault {
  affects(from: string, to: string): boolean;
  /** Absent for a cut. */
  readonly slow?: { readonly delayMs: number; readonly bytesPerMs: number };
}

/** A write blocks beyond this many bytes that the other side hasn't received. */
const windowBytes = 256 << 10;
const retransmitMaxMs = 1_000;

export class SimNetwork {
  /** Writes, by "FROM TO". */
  readonly writes = new Map<string, number>();
  readonly world: World;
  readonly random: SimRandom;
  readonly #latencyMs: number;
  readonly #faults = new Set<LinkFault>();
  readonly #blocked = new Set<Wire>();
  /** By "ADDRESS:PORT". */
  readonly listeners = new Map<string, Server>();
  readonly sockets = new Set<Socket>();

  constructor(world: World) {
    this.world = world;
    this.random = world.randomFor("network");
    this.#latencyMs = this.random.pick([0.2, 0.2, 2, 15]);
  }

  /** The network as a process at this address sees it. */
  of(process: Process, address: string): Network {
    const resolve = async (host: string) => [host];
    return {
      createServer: (_, accept) => new Server(this, process, accept) as unknown as net.Server,
      connect: ({ host = "", port }) => this.#connect(new Socket(this, process, address, host), port),
      lookup: () => this.world.fail("all addresses are numeric"),
      resolve,
      resolveUntrusted: resolve,
      addresses: () => [{ address, family: "IPv4", isInternal: true }],
    };
  }

  /** Returns a function that ends the fault. */
  add(fault: LinkFault): () => void {
    this.#faults.add(fault);
    return () => {
      this.#faults.delete(fault);
      for (const wire of this.#blocked) {
        this.world.timeline.after(this.random.skewed(0, retransmitMaxMs), () => wire.flush());
      }
      this.#blocked.clear();
    };
  }

  /** If the wire's link is cut, the wire is flushed when a fault ends. */
  blocks(wire: Wire): boolean {
    for (const fault of this.#faults) {
      if (fault.slow || !fault.affects(wire.from, wire.to)) continue;
      this.#blocked.add(wire);
      return true;
    }
    return false;
  }

  timesOf({ from, to }: Wire, bytes: number): { delayMs: number; sendingMs: number } {
    const delayMs = this.#latencyMs * (0.5 + this.random.fraction());
    for (const fault of this.#faults) {
      const { slow } = fault;
      if (slow && fault.affects(from, to)) return { delayMs: slow.delayMs, sendingMs: bytes / slow.bytesPerMs };
    }
    return { delayMs, sendingMs: 0 };
  }

  /** Closes the ports and connections of a process that has ended. */
  ended(process: Process): void {
    for (const [key, server] of this.listeners) if (server.process === process) this.listeners.delete(key);
    for (const socket of this.sockets) if (socket.process === process) socket.sendReset();
  }

  /** Resets some connections of an address, as a firewall that has lost its state does. */
  reset(address: string, random: SimRandom): void {
    for (const socket of this.sockets) {
      if (socket.localAddress !== address || random.chance(0.3)) continue;
      socket.process.post(() => socket.destroy(systemError("ECONNRESET")));
    }
  }

  #connect(client: Socket, port: number): net.Socket {
    const { localAddress, remoteAddress } = client;
    client.wire.send(0, () => {
      const server = this.listeners.get(`${remoteAddress}:${port}`);
      if (server === undefined) {
        const refused = () => client.destroy(systemError("ECONNREFUSED"));
        return new Wire(this, remoteAddress, localAddress).send(0, () => client.process.handle(refused));
      }
      const accepted = new Socket(this, server.process, remoteAddress, localAddress);
      [accepted.peer, client.peer] = [client, accepted];
      accepted.wire.send(0, () => client.process.handle(() => client.destroyed || client.emit("connect")));
      server.process.handle(() => server.accept(accepted));
    });
    return client as unknown as net.Socket;
  }
}

/** One direction of a connection. */
class Wire {
  readonly from: string;
  readonly to: string;
  readonly #network: SimNetwork;
  readonly #arrived: (() => void)[] = [];
  #sentAtMs = 0;
  #arrivalMs = 0;

  constructor(network: SimNetwork, from: string, to: string) {
    this.#network = network;
    this.from = from;
    this.to = to;
  }

  send(bytes: number, arrive: () => void): void {
    const { timeline } = this.#network.world;
    const { delayMs, sendingMs } = this.#network.timesOf(this, bytes);
    this.#sentAtMs = Math.max(this.#sentAtMs, timeline.nowMs) + sendingMs;
    this.#arrivalMs = Math.max(this.#arrivalMs, this.#sentAtMs + delayMs);
    timeline.at(this.#arrivalMs, () => {
      if (this.#arrived.push(arrive) === 1) this.flush();
    });
  }

  flush(): void {
    while (this.#arrived.length > 0 && !this.#network.blocks(this)) this.#arrived.shift()?.();
  }
}

/** Has only the members of `net.Socket` that the product uses, so it needs a cast. */
class Socket extends Duplex {
  readonly process: Process;
  readonly localAddress: string;
  readonly remoteAddress: string;
  readonly wire: Wire;
  peer: Socket | undefined;
  bytesRead = 0;
  readonly #network: SimNetwork;
  #unreceivedBytes = 0;
  #unblock: (() => void) | undefined;

  constructor(network: SimNetwork, process: Process, localAddress: string, remoteAddress: string) {
    super({ allowHalfOpen: false, highWaterMark: 64 << 10 });
    this.#network = network;
    this.process = process;
    this.localAddress = localAddress;
    this.remoteAddress = remoteAddress;
    this.wire = new Wire(network, localAddress, remoteAddress);
    network.sockets.add(this);
  }

  setNoDelay(): this {
    return this;
  }

  ref(): this {
    return this;
  }

  unref(): this {
    return this;
  }

  override _read(): void {}

  override _write(chunk: Buffer, _: string, written: () => void): void {
    const { world, random, writes } = this.#network;
    this.process.uses("a socket");
    this.process.beforeWrite?.();
    if (!this.process.isAlive) return;
    // Writers recycle their buffers.
    const bytes = Buffer.from(chunk);
    world.wrote(bytes);
    const link = `${this.localAddress} ${this.remoteAddress}`;
    writes.set(link, (writes.get(link) ?? 0) + 1);
    const split = random.chance(0.02) ? random.between(0, bytes.length) : 0;
    if (split > 0) this.#send(bytes.subarray(0, split));
    if (split < bytes.length) this.#send(bytes.subarray(split));
    if (this.#unreceivedBytes > windowBytes) this.#unblock = written;
    else written();
  }

  override _final(done: () => void): void {
    this.#toPeer(0, (peer) => peer.push(null));
    done();
  }

  override _destroy(error: Error | null, done: (error: Error | null) => void): void {
    this.#network.sockets.delete(this);
    if (error !== null || this.readableLength > 0) this.sendReset();
    else if (!this.writableFinished) this.#toPeer(0, (peer) => peer.push(null));
    done(error);
  }

  sendReset(): void {
    this.#network.sockets.delete(this);
    this.#toPeer(0, (peer) => peer.destroy(systemError("ECONNRESET")));
  }

  #send(bytes: Buffer): void {
    this.#unreceivedBytes += bytes.length;
    this.#toPeer(bytes.length, (peer) => {
      this.#unreceivedBytes -= bytes.length;
      const unblock = this.#unblock;
      if (unblock && this.#unreceivedBytes <= windowBytes) {
        this.#unblock = undefined;
        this.process.post(unblock);
      }
      peer.bytesRead += bytes.length;
      peer.push(bytes);
    });
  }

  #toPeer(bytes: number, receive: (peer: Socket) => void): void {
    this.wire.send(bytes, () => {
      const { peer } = this;
      if (peer === undefined) return;
      if (!peer.destroyed) peer.process.handle(() => peer.destroyed || receive(peer));
      else if (bytes > 0) peer.sendReset();
    });
  }
}

/** Has only the members of `net.Server` that the product uses, so it needs a cast. */
class Server extends EventEmitter {
  readonly process: Process;
  readonly #network: SimNetwork;
  readonly #onAccepted: (socket: net.Socket) => void;
  #address = { host: "", port: 0 };
  #connections = 0;
  #onClosed: (() => void) | undefined;

  constructor(network: SimNetwork, process: Process, onAccepted: (socket: net.Socket) => void) {
    super();
    this.#network = network;
    this.process = process;
    this.#onAccepted = onAccepted;
  }

  listen(address: { host: string; port: number }, listening: () => void): void {
    this.#address = address;
    this.#network.listeners.set(`${address.host}:${address.port}`, this);
    this.process.nextIteration(listening);
  }

  address(): { port: number } {
    return this.#address;
  }

  accept(socket: Socket): void {
    this.#connections++;
    socket.once("close", () => --this.#connections === 0 && this.#onClosed?.());
    this.#onAccepted(socket as unknown as net.Socket);
    this.emit("connection");
  }

  close(onClosed = () => {}): void {
    this.#network.listeners.delete(`${this.#address.host}:${this.#address.port}`);
    if (this.#connections === 0) this.process.nextIteration(onClosed);
    else this.#onClosed = onClosed;
  }
}

function systemError(code: string): Error {
  return Object.assign(new Error(`${code} on a simulated connection`), { code });
}
