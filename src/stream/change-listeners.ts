/**
 * The listeners to changes of the catalogue. A listener with patterns costs nothing when other streams change.
 * @module
 */
import type { CatalogueEvent } from "../catalogue/catalogue.ts";
import { coversStream } from "../model/stream-pattern.ts";
import type { CatalogueListener } from "./types.ts";

export class ChangeListeners {
  readonly #ofAll = new Set<CatalogueListener>();
  readonly #byPattern = new Map<string, Set<CatalogueListener>>();

  /** See `Streams.onChange`. */
  add(listener: CatalogueListener, patterns?: readonly string[]): () => void {
    if (patterns === undefined) {
      this.#ofAll.add(listener);
      return () => this.#ofAll.delete(listener);
    }
    for (const pattern of patterns) {
      this.#byPattern.set(pattern, (this.#byPattern.get(pattern) ?? new Set()).add(listener));
    }
    return () => {
      for (const pattern of patterns) {
        const listeners = this.#byPattern.get(pattern);
        listeners?.delete(listener);
        if (listeners?.size === 0) this.#byPattern.delete(pattern);
      }
    };
  }

  notify(events: readonly CatalogueEvent[]): void {
    for (const listener of [...this.#ofAll]) listener(events);
    if (this.#byPattern.size === 0) return;
    for (const event of events) {
      for (const listener of this.#listenersOf(event.stream.creation.name)) listener([event]);
    }
  }

  #listenersOf(name: string): Set<CatalogueListener> {
    const found = new Set(this.#byPattern.get(name));
    for (let length = 0; length <= name.length; length++) {
      const pattern = `${name.slice(0, length)}*`;
      const listeners = this.#byPattern.get(pattern);
      if (listeners !== undefined && coversStream(pattern, name)) for (const each of listeners) found.add(each);
    }
    return found;
  }
}
