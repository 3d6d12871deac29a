import { randomBytes } from "node:crypto";
import { pause } from "../../../src/client/common/retry.ts";
import { isLong } from "../../support/long.ts";
import { until } from "../../support/until.ts";

/** Faster writers would take the CPU from a node that starts. */
const appendEveryMs = isLong ? 25 : 150;
const appendsPerStep = 10;

/** Appends one record, whose value is the producer's sequence number. */
type Append = (producer: { id: Buffer; sequence: number }) => Promise<unknown>;

/** Appends the numbers from 0 on to a stream until it is stopped. */
export class SteadyWriter {
  readonly stream: string;
  acknowledged = 0;
  /** Rejects if an append fails. */
  readonly #running: Promise<void>;
  #isStopping = false;

  constructor(stream: string, append: Append, close = () => {}) {
    this.stream = stream;
    this.#running = this.#run(append).finally(close);
  }

  /** Resolves once some more appends are acknowledged. */
  async appendMore(): Promise<void> {
    const end = this.acknowledged + appendsPerStep;
    await Promise.race([until(() => this.acknowledged >= end), this.#running]);
  }

  stop(): Promise<void> {
    this.#isStopping = true;
    return this.#running;
  }

  async #run(append: Append): Promise<void> {
    const id = randomBytes(16);
    for (; !this.#isStopping; this.acknowledged++) {
      await append({ id, sequence: this.acknowledged });
      await pause(appendEveryMs);
    }
  }
}
