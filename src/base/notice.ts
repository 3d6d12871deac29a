/** A security issue of a node that its operator should fix, other than an exposure. */
export interface Notice {
  /** For programs. A node has at most one notice of each kind. */
  readonly kind: string;
  /** `problem`: callers or nodes are rejected now. `warning`: they may be rejected later. */
  readonly severity: "problem" | "warning";
  /** For people, phrased as the end of a sentence. It names files and settings, so it needs the right to observe. */
  readonly what: string;
  readonly todo: string;
}
