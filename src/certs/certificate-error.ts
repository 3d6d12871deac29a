/** A certificate or key is unusable. `todo` is the hint for the user. */
export class CertificateError extends Error {
  override readonly name = "CertificateError";
  readonly todo: string;

  constructor(message: string, todo: string) {
    super(message);
    this.todo = todo;
  }
}
