/**
 * An issue with security, load, the clock, push or the archive that the node's operator should fix. Unprotected ports are
 * reported separately: see `exposure.ts`.
 */
export interface Notice {
  /** A machine-readable identifier. A node has at most one notice of each kind. */
  readonly kind: string;
  /** `problem`: callers, nodes or reads are rejected now. `warning`: a risk, such as a certificate that expires soon. */
  readonly severity: "problem" | "warning";
  /**
   * A human-readable description, as a lower-case clause. It names files and settings, so only callers with the
   * `observe` permission may see it.
   */
  readonly what: string;
  readonly todo: string;
}
