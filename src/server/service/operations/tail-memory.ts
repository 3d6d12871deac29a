import type { Call } from "../call/call.ts";
import type { ResponseMemory } from "../response-memory.ts";

/** Memory for the batches that a tail is sending. Its streams use it one after the other. */
export class TailMemory {
  readonly #memory: ResponseMemory;
  readonly #call: Call;
  readonly #wake: () => void;
  #state: "none" | "waiting" | "held" = "none";
  /** The stream that had to wait. It reads next, so that the tail's other streams can't starve it. */
  #next: object | undefined;

  constructor(memory: ResponseMemory, call: Call, wake: () => void) {
    this.#memory = memory;
    this.#call = call;
    this.#wake = wake;
    // A client that has stopped reading may stay connected, unless another response is waiting for this tail's memory.
    call.channel.mayPause = true;
    call.channel.unsent = undefined;
  }

  /** Whether the tail waits for memory. */
  get isAwaited(): boolean {
    return this.#state === "waiting";
  }

  /** Returns whether a stream may read up to `bytes` now. If not, wakes the tail once the memory is available. */
  take(stream: object, bytes: number): boolean {
    if (this.#state !== "waiting" && this.#next === undefined) {
      this.#reserve(stream, this.#memory.takeForRead(this.#call, bytes));
    }
    if (this.#state !== "held" || (this.#next ?? stream) !== stream) return false;
    this.forget(stream);
    return true;
  }

  /** Returns whether there is memory for the result of a read. If not, wakes the tail once it can read again. */
  keep(stream: object, bytes: number): boolean {
    if (!this.#memory.keep(this.#call, bytes)) this.#reserve(stream, this.#memory.take(this.#call, bytes));
    return !this.isAwaited;
  }

  /** Counts memory that is in use already. */
  hold(bytes: number): void {
    this.#state = "held";
    this.#memory.correct(this.#call, bytes);
  }

  release(): void {
    if (this.#state !== "held") return;
    this.#state = "none";
    this.#next = undefined;
    this.#memory.correct(this.#call, 0);
  }

  /** Lets the other streams read again, if they were waiting for this one. */
  forget(stream: object): void {
    if (this.#next !== stream) return;
    this.#next = undefined;
    this.#wake();
  }

  #reserve(stream: object, reserved: Promise<void> | undefined): void {
    this.#state = reserved === undefined ? "held" : "waiting";
    if (reserved === undefined) return;
    this.#next = stream;
    const begin = () => {
      this.#state = "held";
      this.#wake();
    };
    // The reservation fails only if the call ends, which wakes the tail, too.
    reserved.then(begin, () => {});
  }
}
