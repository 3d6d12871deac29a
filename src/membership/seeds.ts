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
  const parsed = readHostPort(address);
  const addresses = parsed ? await resolveAll(parsed, resolve).catch(() => []) : [];
  return addresses.length > 0 ? addresses : [address];
}

/**
 * Returns a function that resolves the seeds to their current addresses, as `HOST:PORT`. That function never rejects.
 * @param notFound Called each time a name fails to resolve.
 * @throws {RangeError} A seed is not `HOST:PORT`.
 */
export function seedResolver(
  seeds: readonly string[],
  resolve: Resolve,
  notFound: (seed: string, error: unknown) => void,
): () => Promise<readonly string[]> {
  const parsed = seeds.map((seed) => {
    const found = readHostPort(seed);
    if (!found) throw new RangeError(`the seed "${seed}" is not HOST:PORT`);
    return found;
  });
  const resolveSeed = (seed: HostPort) =>
    resolveAll(seed, resolve).catch((error: unknown) => {
      notFound(writeHostPort(seed), error);
      return [];
    });
  return async () => [...new Set((await Promise.all(parsed.map(resolveSeed))).flat())].slice(0, addressesMax);
}

async function resolveAll(address: HostPort, resolve: Resolve): Promise<string[]> {
  return (await resolve(address.host)).map((host) => writeHostPort({ ...address, host }));
}
