/**
 * Transports to the peer ports of other nodes, by address. Each has one connection, which opens on the first request
 * and reopens if it is lost. Nodes change their addresses, so the cache is bounded: the least recently used transports
 * are closed.
 * @module
 */

import { Code, ConnectError, type Transport } from "@connectrpc/connect";
import { setNewest } from "../../base/bounded-map.ts";
import { speaksFor } from "../../certs/identity.ts";
import type { NodeId } from "../../raft/types.ts";
import { type PeerConnection, peerTransport } from "./peer-transport.ts";

const transportsMax = 256;
/** Limit for a response: the same as for any message between nodes. */
const responseMaxBytes = 17 << 20;

interface Open {
  readonly transport: Transport;
  readonly connection: PeerConnection;
  /**
   * The node id in the server's certificate, or the wildcard `anyNode`. Undefined before the first request, and
   * always if TLS is off or optional.
   */
  certified: NodeId | undefined;
}

/** Returns a connection to a URL, with TLS if configured. Calls `reached` with the node in the server's certificate. */
export type Connect = (url: string, reached: (certified: NodeId) => void) => PeerConnection;

export class Transports {
  readonly #connect: Connect;
  readonly #open = new Map<string, Open>();

  constructor(connect: Connect) {
    this.#connect = connect;
  }

  /**
   * Returns the transport to `HOST:PORT`.
   * @param node The expected node: a response from any other node is an error. Undefined if only the address is known.
   */
  to(address: string, node?: NodeId): Transport {
    const { transport } = this.#at(address);
    if (node === undefined) return transport;
    return {
      unary: async (...call) => {
        const response = await transport.unary(...call);
        this.checkAnswered(address, node);
        return response;
      },
      stream: (...call) => transport.stream(...call),
    };
  }

  /** @throws {ConnectError} if the certificate of the server at `HOST:PORT` belongs to another node. */
  checkAnswered(address: string, node: NodeId): void {
    const { certified } = this.#at(address);
    if (certified === undefined || speaksFor(certified, node)) return;
    const why = `the certificate of node ${certified} is not valid for node ${node}`;
    throw new ConnectError(`Cannot accept the response from ${address}: ${why}`, Code.PermissionDenied);
  }

  close(): void {
    for (const { connection } of this.#open.values()) connection.close();
    this.#open.clear();
  }

  #at(address: string): Open {
    const open = this.#open.get(address) ?? this.#connectTo(address);
    setNewest(this.#open, address, open, transportsMax)?.connection.close();
    return open;
  }

  #connectTo(address: string): Open {
    const connection = this.#connect(`http://${address}`, (certified) => {
      open.certified = certified;
    });
    const open: Open = { transport: peerTransport(connection, responseMaxBytes), connection, certified: undefined };
    return open;
  }
}
