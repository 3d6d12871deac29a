/**
 * The moments at which all answers of a process send their tokens. They then share requests, and the nodes' writes,
 * syncs and messages. The time between two ticks grows with the load, so the tokens of a few answers go at once.
 * @module
 */
import { isWorkerd } from "../common/sharing.ts";

const tickMaxMs = 50;
/** Each busy answer beyond these lengthens the tick. */
const promptAnswers = 8;
const msPerAnswer = 2;
/** An answer is busy if it has had tokens in the current window of this length, or in the last one. */
const windowMs = 200;
/** The weight of an append in the average round trip. */
const roundTripWeight = 1 / 16;

export class Ticks {
  #next: Promise<void> | undefined;
  #lastAtMs = -Infinity;
  #roundTripMs = 0;
  #window = { endMs: 0, answers: new WeakSet<object>(), count: 0, lastCount: 0 };

  /** Resolves at once if the last tick is long enough ago. @param answer Any object that stands for the answer. */
  next(answer: object): Promise<void> {
    const nowMs = performance.now();
    this.note(answer, nowMs);
    if (this.#next) return this.#next;
    const waitMs = this.#lastAtMs + this.lengthMs - nowMs;
    this.#next = (waitMs < 1 ? Promise.resolve() : new Promise((resolve) => setTimeout(resolve, waitMs))).then(() => {
      this.#next = undefined;
      this.#lastAtMs = performance.now();
    });
    return this.#next;
  }

  /** A tick lasts at least a round trip, so a node that is far, or busy with other backends, gets fewer requests. */
  get lengthMs(): number {
    const answers = Math.max(this.#window.count, this.#window.lastCount);
    return Math.min(Math.max((answers - promptAnswers) * msPerAnswer, this.#roundTripMs), tickMaxMs);
  }

  note(answer: object, nowMs: number): void {
    const { endMs, count } = this.#window;
    if (nowMs >= endMs) {
      const lastCount = nowMs < endMs + windowMs ? count : 0;
      this.#window = { endMs: nowMs + windowMs, answers: new WeakSet(), count: 0, lastCount };
    }
    if (!this.#window.answers.has(answer)) this.#window.count++;
    this.#window.answers.add(answer);
  }

  noteRoundTrip(ms: number): void {
    this.#roundTripMs += (Math.min(ms, 2 * tickMaxMs) - this.#roundTripMs) * roundTripWeight;
  }
}

export const ticks: Ticks = /* @__PURE__ */ new Ticks();

/** The requests of a Worker can't share a timer, and its writers wait longer anyway. */
export function usesTicks({ batchIntervalMs }: { readonly batchIntervalMs?: number | undefined }): boolean {
  return batchIntervalMs === undefined && !isWorkerd;
}
