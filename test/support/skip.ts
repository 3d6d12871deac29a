import * as os from "node:os";
import type { Download } from "../tools/download.ts";

/** Whether a skip is a failure, because this machine is meant to have every tool. */
export const forbidsSkips = process.env["TAILRACE_TEST_NO_SKIPS"] === "1";

export interface Skip {
  readonly skip?: string;
}

/**
 * Options for a test that this machine may not be able to run: `test("...", { ...unless(can, "why not") }, ...)`. The
 * reason is printed on its own line, because `bun test` doesn't show it. The runner repeats it at the end.
 */
export function unless(possible: boolean, reason: string): Skip {
  if (possible) return {};
  console.log(`# skip: ${reason}`);
  return { skip: reason };
}

export function needs(download: Download): Skip {
  return unless(download.isInstalled, download.hint);
}

/** For a test whose servers listen on all interfaces. */
export function needsIsolation(): Skip {
  const addresses = Object.values(os.networkInterfaces()).flatMap((found) => found ?? []);
  const reason = "other machines could reach its node, and only root's test runs get a network of their own";
  return unless(
    addresses.every(({ internal }) => internal),
    reason,
  );
}
