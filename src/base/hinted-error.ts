/** An error with a hint that says how to fix the problem. */
export class HintedError extends Error {
  readonly todo: string;

  constructor(message: string, hint: string) {
    super(message);
    this.todo = hint;
  }
}
