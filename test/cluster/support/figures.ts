/**
 * Timing measurements of a test, adjusted for how busy the machine was with other work.
 * @module
 */
import * as os from "node:os";

const sampleMs = 500;
/** Share of all cores' time above which the machine counts as busy with other work. */
const busyMax = 0.25;
/** Time limits are multiplied by this on a busy machine. */
const busyFactor = 4;

/** Provides `factor`, which scales a test's time limits by how busy the machine was before the test. */
export class Machine {
  readonly factor: number;
  readonly #description: string;

  private constructor(busy: number) {
    this.factor = busy > busyMax ? busyFactor : 1;
    const percent = `${Math.round(busy * 100)} % busy before the test`;
    this.#description = this.factor === 1 ? percent : `${percent}: limits are ${busyFactor} times as long`;
  }

  /** Samples the machine's load briefly. Call it before anything is started. */
  static async measure(): Promise<Machine> {
    const before = cpuTimes();
    await new Promise((resolve) => setTimeout(resolve, sampleMs));
    const after = cpuTimes();
    return new Machine(1 - (after.idle - before.idle) / (after.all - before.all));
  }

  /** Prints the measurements, and returns their median and maximum. */
  report(what: string, timesMs: readonly number[]): { medianMs: number; maxMs: number } {
    const sorted = [...timesMs].sort((a, b) => a - b);
    const [medianMs = Number.NaN, maxMs = Number.NaN] = [sorted[sorted.length >> 1], sorted.at(-1)];
    const all = timesMs.map((ms) => ms.toFixed(0)).join(" ");
    console.log(
      `${what}: median ${medianMs.toFixed(0)} ms, max ${maxMs.toFixed(0)} ms (${all}); machine ${this.#description}`,
    );
    return { medianMs, maxMs };
  }
}

function cpuTimes(): { idle: number; all: number } {
  const times = os.cpus().map(({ times }) => times);
  const sum = (values: readonly number[]) => values.reduce((total, value) => total + value, 0);
  return { idle: sum(times.map(({ idle }) => idle)), all: sum(times.map((time) => sum(Object.values(time)))) };
}
