/**
 * The connections that carry no request: they are idle, or still discard a body.
 * @module
 */
import type { Connection } from "./connection.ts";

/** About the number of requests that can be in flight. */
const spareMax = 512;
/** The highest concurrency of a subscription. It leaves room for other origins. */
export const sparePerOriginMax = 256;

export class Pool {
  /** The most recently used connection is last, and is taken first, so that the others expire. */
  readonly #byOrigin = new Map<string, Connection[]>();
  #size = 0;

  /** Returns an idle connection to one of the addresses. */
  take(origin: string, addresses: readonly string[]): Connection | undefined {
    const connection = this.#byOrigin.get(origin)?.findLast((one) => one.isIdle && addresses.includes(one.address));
    if (connection !== undefined) this.remove(origin, connection);
    return connection;
  }

  /** A full pool closes a connection of the origin that has the most. */
  add(origin: string, connection: Connection): void {
    const spare = this.#byOrigin.get(origin) ?? [];
    if (spare.length >= sparePerOriginMax) connection.close();
    if (connection.isClosed) return;
    spare.push(connection);
    this.#byOrigin.set(origin, spare);
    if (++this.#size <= spareMax) return;
    const [oldest] = [...this.#byOrigin.values()].reduce((most, each) => (each.length > most.length ? each : most));
    oldest?.close();
  }

  remove(origin: string, connection: Connection): void {
    const spare = this.#byOrigin.get(origin) ?? [];
    const at = spare.lastIndexOf(connection);
    if (at < 0) return;
    spare.splice(at, 1);
    this.#size--;
    if (spare.length === 0) this.#byOrigin.delete(origin);
  }

  close(): void {
    for (const connection of [...this.#byOrigin.values()].flat()) connection.close();
  }
}
