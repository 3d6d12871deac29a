import { openBar } from "../cli/common/progress.ts";

/** The data that a command has copied or checked so far. */
export interface Tally {
  readonly bytes: number;
  add(bytes: number, records: number): void;
}

/** Runs `work` with a progress bar that shows its tally. */
export async function withProgress<T>(work: (tally: Tally) => Promise<T>, { isQuiet = false } = {}): Promise<T> {
  const progress = await openBar(Number.NaN, isQuiet);
  const tally = {
    bytes: 0,
    records: 0,
    add(bytes: number, records: number) {
      tally.bytes += bytes;
      tally.records += records;
      progress.update(tally.bytes, tally.records);
    },
  };
  try {
    return await work(tally);
  } finally {
    progress.stop();
  }
}
