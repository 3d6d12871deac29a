/**
 * Lets one waiter sleep until any of several sources wakes it. If `wake` is called while nobody is sleeping, the next
 * `sleep` returns at once.
 */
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

  /** Resolves at the next call of `wake`, or at once if `wake` was called since the last sleep. */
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
