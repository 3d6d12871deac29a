/**
 * `--rate` of `append`: spreads an input over time.
 * @module
 */

export interface Rate {
  readonly unit: "records" | "bytes";
  readonly perSecond: number;
}

/** The size of a part of the input. */
export interface Amount {
  readonly records: number;
  readonly bytes: number;
}

const newline = 0x0a;
/** Lines that are due within this time are released together, as one slice. */
const sliceMs = 10;
/** After a delay, the pacer makes up for at most this much lost time, so a pause in the input doesn't cause a burst. */
const catchUpMaxMs = 100;

export class Pacer {
  readonly #rate: Rate;
  /** When the next part may be taken. Undefined before the first one. */
  #dueMs: number | undefined;
  #timer: ReturnType<typeof setTimeout> | undefined;

  constructor(rate: Rate) {
    this.#rate = rate;
  }

  /**
   * Returns the size of the next slice of the chunk from `start`: the lines that are due within `sliceMs`, and at least
   * one line. If the chunk ends first, the slice is the rest of the chunk.
   */
  slice(chunk: Uint8Array, start: number): Amount {
    const { unit, perSecond } = this.#rate;
    const amount = { records: 0, bytes: 0 };
    while (amount[unit] < (perSecond * sliceMs) / 1000) {
      const end = chunk.indexOf(newline, start + amount.bytes);
      if (end < 0) return { records: amount.records, bytes: chunk.length - start };
      amount.records++;
      amount.bytes = end + 1 - start;
    }
    return amount;
  }

  /** Resolves when this part of the input is due. The size of this part determines when the next part is due. */
  async wait(amount: Amount): Promise<void> {
    const { unit, perSecond } = this.#rate;
    const nowMs = performance.now();
    const dueMs = Math.max(this.#dueMs ?? nowMs, nowMs - catchUpMaxMs);
    this.#dueMs = dueMs + (amount[unit] * 1000) / perSecond;
    if (dueMs <= nowMs) return;
    await new Promise((resolve) => {
      this.#timer = setTimeout(resolve, dueMs - nowMs);
    });
  }

  /** Cancels the timer. A pending `wait` never resolves. */
  close(): void {
    clearTimeout(this.#timer);
  }
}
