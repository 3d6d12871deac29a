/**
 * The result of a check. `--json` prints findings in this form (see docs/reference/production.md).
 * @module
 */
import { hasHint } from "../common/failure.ts";

export type Check =
  | "settings"
  | "user"
  | "data-folder"
  | "file-system"
  | "free-space"
  | "streams-max"
  | "syncs"
  | "disk-speed"
  | "open-files"
  | "file-size"
  | "memory"
  | "threads"
  | "ports"
  | "certificates"
  | "security"
  | "push-key"
  | "archive"
  | "seeds"
  | "clock";

export interface Finding {
  readonly check: Check;
  /** `problem`: the node would not start, or would fail its clients. `unknown`: the check was inconclusive. */
  readonly status: "ok" | "unknown" | "warning" | "problem";
  readonly message: string;
  /** The change to make, or the way to find the cause. */
  readonly hint?: string;
  /** The numbers in the message, for programs. */
  readonly measured?: Readonly<Record<string, number>>;
}

/** Converts an error that would prevent a node from starting. Rethrows errors without a hint, which are bugs. */
export function problemOf(check: Check, error: unknown): Finding {
  if (!hasHint(error)) throw error;
  return { check, status: "problem", message: error.message, hint: error.todo };
}
