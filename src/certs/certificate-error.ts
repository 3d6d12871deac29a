import { HintedError } from "../base/hinted-error.ts";

/** A certificate or key is unusable. `todo` is the hint for the user. */
export class CertificateError extends HintedError {
  override readonly name = "CertificateError";
}
