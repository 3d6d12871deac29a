import { asError } from "./thrown.ts";

/** The first fatal error of a node. Any component may raise it. It ends the waits of a node that is still starting. */
export class Fault {
  readonly raised: Promise<Error>;
  #resolve: (error: Error) => void = () => {};
  #error: Error | undefined;

  constructor() {
    this.raised = new Promise((resolve) => {
      this.#resolve = resolve;
    });
  }

  readonly raise = (error: unknown): void => {
    this.#error ??= asError(error);
    this.#resolve(this.#error);
  };

  get isRaised(): boolean {
    return this.#error !== undefined;
  }

  throwIfRaised(): void {
    if (this.#error !== undefined) throw this.#error;
  }

  /** Waits for `work`, but throws the fault as soon as there is one. Each call holds memory, so don't use it in a loop. */
  async race<T>(work: Promise<T>): Promise<T> {
    await Promise.race([work, this.raised]);
    this.throwIfRaised();
    return await work;
  }
}
