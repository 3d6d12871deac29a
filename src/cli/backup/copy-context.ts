import type { Store } from "../../archive/store.ts";
import type { LogSource } from "./log-source.ts";

/** The dependencies that the parts of a backup share. */
export interface CopyContext {
  readonly source: LogSource;
  readonly store: Store;
  readonly tally: Tally;
}

/** Totals of a backup's writes to the store. */
export class Tally {
  bytes = 0;
  /** Keys of the damaged objects that it has written again. */
  readonly replaced = new Set<string>();
  #records = 0;
  readonly #show: (bytes: number, records: number) => void;

  constructor(show: (bytes: number, records: number) => void) {
    this.#show = show;
  }

  add(bytes: number, records: number): void {
    this.bytes += bytes;
    this.#records += records;
    this.#show(this.bytes, this.#records);
  }
}
