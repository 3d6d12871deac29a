/**
 * Marks the ids of producers that a client uses only briefly. A stream doesn't forget other producers for their sake.
 * @module
 */

/** "temp" in ASCII. The other 96 bits of the id are random. */
const prefix = [0x74, 0x65, 0x6d, 0x70];

export function newThrowawayId(): Uint8Array {
  return asThrowawayId(crypto.getRandomValues(new Uint8Array(16)));
}

/** Marks `id` in place. */
export function asThrowawayId(id: Uint8Array): Uint8Array {
  id.set(prefix);
  return id;
}

export function isThrowawayId(id: Uint8Array): boolean {
  return prefix.every((byte, at) => id[at] === byte);
}
