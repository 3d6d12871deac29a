/**
 * Transports to the peer ports of other nodes, by URL. Each has one connection, which opens on the first request and
 * reopens if it is lost. Nodes change their addresses, so the least recently used transports are closed.
 * @module
 */
import { Code, ConnectError, type Transport } from "@connectrpc/connect";
import { speaksFor } from "../../certs/identity.ts";
import type { NodeId } from "../../raft/types.ts";
import type { PeerConnection } from "./peer-network.ts";
import { peerTransport } from "./peer-transport.ts";

const transportsMax = 256;
/** Limit for a response. The largest is a range of batches. */
const answerMaxBytes = 17 << 20;

interface Open {
  readonly transport: Transport;
  readonly connection: { close(): void };
  /**
   * The node that the server's certificate names, or `anyNode`. Undefined without TLS, and before the first request.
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
        const answer = await transport.unary(...call);
        this.checkAnswered(address, node);
        return answer;
      },
      stream: (...call) => transport.stream(...call),
    };
  }

  /** @throws {ConnectError} if the certificate of the server at `HOST:PORT` belongs to another node. */
  checkAnswered(address: string, node: NodeId): void {
    const { certified } = this.#at(address);
    if (certified === undefined || speaksFor(certified, node)) return;
    const why = `the certificate of node ${certified} is not valid for node ${node}`;
    throw new ConnectError(`Cannot accept the response of ${address}: ${why}`, Code.PermissionDenied);
  }

  close(): void {
    for (const { connection } of this.#open.values()) connection.close();
    this.#open.clear();
  }

  #at(address: string): Open {
    const url = `http://${address}`;
    const known = this.#open.get(url);
    if (known) {
      this.#open.delete(url);
      this.#open.set(url, known);
      return known;
    }
    const connection = this.#connect(url, (certified) => {
      open.certified = certified;
    });
    const open: Open = { transport: peerTransport(connection, answerMaxBytes), connection, certified: undefined };
    this.#open.set(url, open);
    const [oldest] = this.#open;
    if (this.#open.size > transportsMax && oldest) {
      this.#open.delete(oldest[0]);
      oldest[1].connection.close();
    }
    return open;
  }
}
