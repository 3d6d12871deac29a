/** Lets one waiter sleep until any of several sources wakes it. A wake without a waiter ends the next sleep at once. */
export class Waker {
  #isWoken = false;
  #resume: (() => void) | undefined;

  /** Can be passed as a listener. */
  readonly wake = (): void => {
    const resume = this.#resume;
    if (resume === undefined) {
      this.#isWoken = true;
      return;
    }
    this.#resume = undefined;
    resume();
  };

  /** Resolves at the next wake, or at once if there was one since the last sleep. */
  sleep(): Promise<void> {
    if (this.#isWoken) {
      this.#isWoken = false;
      return Promise.resolve();
    }
    return new Promise((resolve) => {
      this.#resume = resolve;
    });
  }
}
