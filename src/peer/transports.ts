/**
 * Transports to the peer ports of other nodes, by address. Each has one connection, which opens on the first request
 * and reopens if it is lost. Nodes change their addresses, so the cache is bounded: the least recently used transports
 * are closed. The timeout of a call gets slack according to how long the previous call to the address took.
 * @module
 */

import { Code, ConnectError, type Transport } from "@connectrpc/connect";
import { setNewest } from "../base/bounded-map.ts";
import { speaksFor } from "../certs/identity.ts";
import type { Clock } from "../host/clock.ts";
import { roundTripMaxMs, slackMs } from "../model/round-trip.ts";
import type { NodeId } from "../raft/types.ts";
import { PeerClient, type PeerConnection } from "./peer-client.ts";

const transportsMax = 256;

interface Open {
  readonly client: PeerClient;
  /**
   * The node id in the server's certificate, or the wildcard `anyNode`. Undefined before the first request, and
   * always if TLS is off or optional.
   */
  certified: NodeId | undefined;
  /** How long the latest successful call took, or 0 if the address was unreachable. Undefined until either is known. */
  roundTripMs: number | undefined;
}

/** Returns a connection to a URL, with TLS if configured. Calls `reached` with the node in the server's certificate. */
export type Connect = (url: string, reached: (certified: NodeId) => void) => PeerConnection;

export class Transports {
  readonly #connect: Connect;
  readonly #clock: Clock;
  readonly #open = new Map<string, Open>();

  constructor(connect: Connect, clock: Clock) {
    this.#connect = connect;
    this.#clock = clock;
  }

  /**
   * Returns the transport to `HOST:PORT`.
   * @param node The expected node: a response from any other node is an error. Undefined if only the address is known.
   */
  to(address: string, node?: NodeId): Transport {
    const open = this.#at(address);
    return {
      unary: async (method, signal, timeoutMs, ...rest) => {
        const sentAtMs = this.#clock.monotonicMs();
        const maxMs = timeoutMs && Math.ceil(timeoutMs + slackMs(open.roundTripMs ?? 0));
        const response = await open.client.transport.unary(method, signal, maxMs, ...rest).catch((error: unknown) => {
          if (ConnectError.from(error).code !== Code.DeadlineExceeded) open.roundTripMs ??= 0;
          throw error;
        });
        open.roundTripMs = this.#clock.monotonicMs() - sentAtMs;
        if (node !== undefined) this.checkAnswered(address, node);
        return response;
      },
      stream: (...call) => open.client.transport.stream(...call),
    };
  }

  /** Returns the round-trip time to `HOST:PORT`. A node counts as far away until a call has shown otherwise. */
  roundTripMs(address: string): number {
    return this.#open.get(address)?.roundTripMs ?? roundTripMaxMs;
  }

  /** @throws {ConnectError} if the certificate of the server at `HOST:PORT` belongs to another node. */
  checkAnswered(address: string, node: NodeId): void {
    const { certified } = this.#at(address);
    if (certified === undefined || speaksFor(certified, node)) return;
    const why = `the certificate of node ${certified} is not valid for node ${node}`;
    throw new ConnectError(`Cannot accept the response from ${address}: ${why}`, Code.PermissionDenied);
  }

  close(): void {
    for (const { client } of this.#open.values()) client.close();
    this.#open.clear();
  }

  #at(address: string): Open {
    const open = this.#open.get(address) ?? this.#connectTo(address);
    setNewest(this.#open, address, open, transportsMax)?.client.close();
    return open;
  }

  #connectTo(address: string): Open {
    const connection = this.#connect(`http://${address}`, (certified) => {
      open.certified = certified;
    });
    const open: Open = {
      client: new PeerClient(connection, this.#clock),
      certified: undefined,
      roundTripMs: undefined,
    };
    return open;
  }
}
