import type { Store } from "../archive/store.ts";
import type { LogSource } from "./log-source.ts";
import type { Tally } from "./tally.ts";

/** The dependencies that the parts of a backup share. */
export interface CopyContext {
  readonly source: LogSource;
  readonly store: Store;
  /** Counts the writes to the store. */
  readonly tally: Tally;
  /** Receives warnings for the user. */
  readonly notify: (message: string) => void;
  /** Keys of the damaged objects that the backup has written again. */
  readonly replaced: Set<string>;
}
