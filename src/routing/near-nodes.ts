/**
 * The nodes to which this node refers its clients. They have its region and role, because a client may have chosen this
 * node for either.
 * @module
 */
import type { Member } from "../model/member.ts";

/** From this many waiting readers of a stream on, further ones are spread over its copies. */
export const crowdMinReaders = 16;

export class NearNodes {
  readonly #members: () => readonly Member[];
  readonly #holders: (group: number) => readonly string[];
  #referrals = 0;

  constructor(members: () => readonly Member[], holders: (group: number) => readonly string[]) {
    this.#members = members;
    this.#holders = holders;
  }

  /** Those of a client's URLs that near nodes advertise. None if the client knows this node by another URL. */
  among(urls: readonly string[]): string[] {
    const known = this.#near().filter((member) => urls.includes(urlOf(member)));
    return known.some(({ isSelf }) => isSelf) ? known.map(urlOf) : [];
  }

  /**
   * The URLs at which a stream is better read, the best first. None if this node is as good.
   * @param readers The number of the stream's readers that wait at this node.
   */
  betterFor(group: number, readers: number): string[] {
    const near = this.#near();
    // Observers copy all streams.
    const copies =
      near[0]?.role === "observer"
        ? near
        : this.#holders(group).flatMap((node) => near.filter(({ id }) => id === node));
    if (readers < crowdMinReaders) return copies.some(({ isSelf }) => isSelf) ? [] : copies.map(urlOf);
    const first = this.#referrals++ % copies.length;
    return [...copies.slice(first), ...copies.slice(0, first)].map(urlOf);
  }

  #near(): readonly Member[] {
    const members = this.#members();
    const self = members.find(({ isSelf }) => isSelf);
    return members.filter(
      ({ state, region, role }) => state === "alive" && region === self?.region && role === self.role,
    );
  }
}

function urlOf({ apiUrl }: Member): string {
  return apiUrl.replace(/\/+$/, "");
}
