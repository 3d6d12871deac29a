/**
 * Options of a node that is part of a cluster.
 * @module
 */
import type { TlsOptions } from "../base/tls-options.ts";

/**
 * Maximum number of voters at bootstrap. A replica's stored state can hold the names of this many voters, even if each
 * name has the maximum length.
 */
export const bootstrapVotersMax = 12;

export interface ClusterOptions {
  /** Address of the peer port. Port 0 picks a free one. */
  readonly peerListen: { readonly host: string; readonly port: number };
  /** Addresses of other nodes, as `HOST:PORT` or `[IPV6]:PORT`. */
  readonly seeds: readonly string[];
  /**
   * At its first startup, the node waits until this many nodes are present, and they bootstrap a cluster. If this
   * option is absent, the node joins an existing cluster through `seeds`, or starts a new one if `seeds` is empty.
   */
  readonly bootstrapExpect?: number;
  /** The node's location, for placement and for clients. */
  readonly region: string;
  /** A `voter` can count toward majorities, an `observer` never does. */
  readonly role: "voter" | "observer";
  /** Joining nodes become voters automatically until the cluster has this many voters. Defaults to 3. */
  readonly votersWanted: number;
  /**
   * The node's certificate for the peer port, and the authority that issues all node certificates. If absent, peers
   * need no certificate.
   */
  readonly peerTls?: TlsOptions;
  /** The peer address that other nodes use, as `HOST:PORT`. Defaults to the listen address. */
  readonly advertisePeer?: string;
  /** The URL that clients use, such as `http://10.0.0.1:8400`. Defaults to the listen address. */
  readonly advertiseApi?: string;
}
