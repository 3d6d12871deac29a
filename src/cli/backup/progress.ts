import type { Tally } from "../../backup/tally.ts";
import { openBar } from "../common/progress.ts";

/** Runs `work` with a progress bar that shows its tally. */
export async function withProgress<T>(work: (tally: Tally) => Promise<T>, { isQuiet = false } = {}): Promise<T> {
  const progress = await openBar(Number.NaN, isQuiet);
  const tally = {
    bytes: 0,
    records: 0,
    step: progress.step,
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
