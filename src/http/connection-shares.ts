/**
 * Decides which connection gives way when a port is full. Behind a proxy, only its requests show whose a connection is.
 * So a connection counts for the client of its last request, and for its address before that.
 * @module
 */

/** A client with no more connections than a browser opens never loses one. */
const modestMax = 6;

export class ConnectionShares<Connection> {
  readonly #holders = new Map<Connection, string>();
  /** The connections of each client, oldest first. */
  readonly #held = new Map<string, Set<Connection>>();
  /** The values of `#held` that exceed `modestMax`. */
  readonly #large = new Set<Set<Connection>>();

  holderOf(connection: Connection): string | undefined {
    return this.#holders.get(connection);
  }

  assign(connection: Connection, client: string): void {
    this.remove(connection);
    const held = this.#held.get(client) ?? new Set();
    this.#holders.set(connection, client);
    this.#held.set(client, held.add(connection));
    if (held.size > modestMax) this.#large.add(held);
  }

  remove(connection: Connection): void {
    const client = this.#holders.get(connection) ?? "";
    const held = this.#held.get(client);
    if (!held?.delete(connection)) return;
    this.#holders.delete(connection);
    if (held.size <= modestMax) this.#large.delete(held);
    if (held.size === 0) this.#held.delete(client);
  }

  /**
   * A connection of the client that has the most: its oldest idle one, or else its newest. So a client that keeps
   * connecting doesn't lose its established calls.
   */
  dispensable(isIdle: (connection: Connection) => boolean): Connection | undefined {
    let largest: Set<Connection> | undefined;
    for (const held of this.#large) if (held.size > (largest?.size ?? 0)) largest = held;
    let newest: Connection | undefined;
    for (const connection of largest ?? []) {
      if (isIdle(connection)) return connection;
      newest = connection;
    }
    return newest;
  }
}
