import { isWithinShare } from "../../model/client-share.ts";
import type { Channel } from "./call/channel.ts";
import { networkOf } from "./call/client-address.ts";

/** The memory of a call whose handler has ended, besides its headers and its response. */
const callBytes = 1 << 10;

interface Client {
  readonly name: string;
  bytes: number;
  /** The response that has been blocked for the longest time comes first. */
  readonly responses: Map<Channel, number>;
}

/**
 * Limits the memory of blocked responses that have no reservation, such as lists, pages and errors. They exist before
 * their size is known, so they can't wait: the client that holds the most loses its oldest ones.
 */
export class UnsentResponses {
  #maxBytes: number;
  readonly #clients = new Map<string, Client>();
  readonly #owners = new WeakMap<Channel, Client>();
  #bytes = 0;
  readonly #allocated: ((bytes: number) => void) | undefined;

  /** @param allocated Called with the size of responses that have become garbage. */
  constructor(maxBytes: number, allocated?: (bytes: number) => void) {
    this.#allocated = allocated;
    this.#maxBytes = maxBytes;
  }

  shrink(maxBytes: number): void {
    this.#maxBytes = maxBytes;
  }

  /** @param bytes 0 if the response is no longer blocked. */
  count(channel: Channel, bytes: number): void {
    this.#remove(channel);
    if (bytes === 0 || channel.isClosed) return;
    const name = channel.client?.name ?? networkOf(channel.clientAddress);
    const client = this.#clients.get(name) ?? { name, bytes: 0, responses: new Map() };
    this.#clients.set(name, client);
    this.#owners.set(channel, client);
    // One huge response, such as a profile, must not displace all others.
    const heldBytes = Math.min(bytes + callBytes, this.#maxBytes / 4);
    client.responses.set(channel, heldBytes);
    client.bytes += heldBytes;
    this.#bytes += heldBytes;
    while (!isWithinShare(client.bytes, this.#maxBytes - this.#bytes)) {
      let largest: Client | undefined;
      for (const other of this.#clients.values()) {
        const hasOlder = other !== client || client.responses.size > 1;
        if (hasOlder && other.bytes > (largest?.bytes ?? 0)) largest = other;
      }
      const [[oldest, oldestBytes = 0] = []] = largest?.responses ?? [];
      if (oldest === undefined) return;
      this.#remove(oldest);
      oldest.breakOff();
      this.#allocated?.(oldestBytes);
    }
  }

  #remove(channel: Channel): void {
    const client = this.#owners.get(channel);
    if (client === undefined) return;
    const bytes = client.responses.get(channel) ?? 0;
    this.#owners.delete(channel);
    client.responses.delete(channel);
    client.bytes -= bytes;
    this.#bytes -= bytes;
    if (client.responses.size === 0) this.#clients.delete(client.name);
  }
}
