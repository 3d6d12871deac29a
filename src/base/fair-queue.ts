/** A queue that serves its parties round robin. The items of one party leave in order of arrival. */
export class FairQueue<T> {
  /** The first party is served next. */
  readonly #parties = new Map<string | number, T[]>();

  push(party: string | number, item: T): void {
    const items = this.#parties.get(party);
    if (items === undefined) this.#parties.set(party, [item]);
    else items.push(item);
  }

  shift(): T | undefined {
    const [next] = this.#parties;
    if (next === undefined) return undefined;
    const [party, items] = next;
    this.#parties.delete(party);
    if (items.length > 1) this.#parties.set(party, items);
    return items.shift();
  }
}
