/** A party may have this many waiters even if others have filled the room. */
const modestMax = 16;

/** Limits the requests that wait for something. As many places again are left to parties with few waiters. */
export class WaitingRoom {
  readonly #max: number;
  readonly #byParty = new Map<string, number>();
  #count = 0;

  constructor(max: number) {
    this.#max = max;
  }

  /** Returns false if there is no place. Otherwise the caller must `leave`. */
  enter(party: string): boolean {
    const own = this.#byParty.get(party) ?? 0;
    if (this.#count >= (own < modestMax ? 2 * this.#max : this.#max)) return false;
    this.#count += 1;
    this.#byParty.set(party, own + 1);
    return true;
  }

  leave(party: string): void {
    const own = (this.#byParty.get(party) ?? 0) - 1;
    this.#count -= 1;
    if (own === 0) this.#byParty.delete(party);
    else this.#byParty.set(party, own);
  }
}
