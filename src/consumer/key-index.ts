/** A set of keys of the form `ID/KIND/NAME`, which finds those of one kind or id without visiting the others. */
export class KeyIndex {
  readonly #kinds = new Map<string, Map<number, Set<string>>>();

  add(key: string): void {
    const kind = kindOf(key);
    const ids = this.#kinds.get(kind) ?? new Map<number, Set<string>>();
    this.#kinds.set(kind, ids.set(idOf(key), (ids.get(idOf(key)) ?? new Set<string>()).add(key)));
  }

  delete(key: string): void {
    const ids = this.#kinds.get(kindOf(key));
    const keys = ids?.get(idOf(key));
    if (keys?.delete(key) && keys.size === 0) ids?.delete(idOf(key));
  }

  /** @param id Undefined for all ids. */
  *keys(kind: string, id: number | undefined): Generator<string> {
    for (const each of id === undefined ? this.ids(kind) : [id]) yield* this.#kinds.get(kind)?.get(each) ?? [];
  }

  ids(kind: string): Iterable<number> {
    return this.#kinds.get(kind)?.keys() ?? [];
  }

  size(kind: string, id: number): number {
    return this.#kinds.get(kind)?.get(id)?.size ?? 0;
  }
}

export function idOf(key: string): number {
  return Number.parseInt(key, 10);
}

/** Empty for a key of another form. */
export function kindOf(key: string): string {
  const start = key.indexOf("/") + 1;
  return key.slice(start, Math.max(key.indexOf("/", start), start));
}
