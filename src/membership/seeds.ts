/**
 * Resolves the seeds. One host name may stand for many nodes, and its addresses may change.
 * @module
 */
import { type HostPort, readHostPort, writeHostPort } from "../base/host-port.ts";

/**
 * Resolves a host name to all its addresses. An IP address resolves to itself.
 * @throws {Error} The name is not found.
 */
export type Resolve = (host: string) => Promise<readonly string[]>;

/** Maximum number of seed addresses that are probed. */
const addressesMax = 256;

/** Resolves `HOST:PORT` to all its addresses, or returns it unchanged if that fails. Never rejects. */
export async function addressesOf(address: string, resolve: Resolve): Promise<readonly string[]> {
  const found = readHostPort(address);
  const hosts = found && (await resolve(found.host).catch(() => []));
  return hosts && hosts.length > 0 ? hosts.map((host) => writeHostPort({ ...found, host })) : [address];
}

export class Seeds {
  readonly #seeds: readonly HostPort[];
  readonly #resolve: Resolve;
  readonly #notFound: (seed: string, error: unknown) => void;
  #addresses: readonly string[] = [];
  #resolving: Promise<void> | undefined;

  /**
   * @param notFound Called each time a name fails to resolve.
   * @throws {RangeError} A seed is not `HOST:PORT`.
   */
  constructor(seeds: readonly string[], resolve: Resolve, notFound: (seed: string, error: unknown) => void) {
    this.#seeds = seeds.map((seed) => {
      const found = readHostPort(seed);
      if (!found) throw new RangeError(`the seed "${seed}" is not HOST:PORT`);
      return found;
    });
    this.#resolve = resolve;
    this.#notFound = notFound;
  }

  /** The result of the last `refresh()`, as `HOST:PORT`. */
  get addresses(): readonly string[] {
    return this.#addresses;
  }

  /** Resolves the names again. Concurrent calls share one lookup. Never rejects. */
  refresh(): Promise<void> {
    this.#resolving ??= this.#refresh().finally(() => {
      this.#resolving = undefined;
    });
    return this.#resolving;
  }

  async #refresh(): Promise<void> {
    const found = await Promise.all(this.#seeds.map((seed) => this.#addressesOf(seed)));
    this.#addresses = [...new Set(found.flat())].slice(0, addressesMax);
  }

  async #addressesOf(seed: HostPort): Promise<string[]> {
    try {
      const hosts = await this.#resolve(seed.host);
      return hosts.map((host) => writeHostPort({ ...seed, host }));
    } catch (error) {
      this.#notFound(writeHostPort(seed), error);
      return [];
    }
  }
}
