/**
 * Copies the chart's alert rules to deploy/observability/, for users without Helm. A symlink in either direction
 * would not do: npm omits it, and it breaks when one of the folders is copied.
 *
 * Usage: node scripts/alert-rules.mjs [FOLDER], where FOLDER replaces the repository as the destination.
 */
import { cpSync } from "node:fs";
import { join } from "node:path";
import { root } from "./run.mjs";

cpSync(
  join(root, "deploy", "helm", "tailrace", "rules.yaml"),
  join(process.argv[2] ?? root, "deploy", "observability", "rules.yaml"),
);
