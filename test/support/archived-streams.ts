/**
 * Helpers for the tests of the archive's commands and gate.
 * @module
 */

import * as fs from "node:fs";
import * as path from "node:path";
import { withClient } from "../../src/cli/common/connection.ts";
import { connect, text } from "../../src/client/index.ts";
import { filesIn } from "./backups.ts";
import { eventually } from "./eventually.ts";
import { until } from "./until.ts";

/** Arguments of `serve` for an archive that acts within seconds. */
export function archiveArgs(location: string): string[] {
  return ["--archive", location, "--retention-interval", "1s", "--archive-sweep-interval", "1s"];
}

export const localRetention = { localRetentionBytes: 1n << 20n };

/** Appends `records` records of 300 KB to a new stream whose segments hold four of them. */
export async function fillSegments(url: string, name: string, records = 14): Promise<void> {
  await using client = connect(url);
  await client.services.streams.createStream({ name, settings: { segmentMaxBytes: 1n << 20n } });
  for (let i = 0; i < records; i++) await client.stream(name, { codec: text }).append(`${name} ${i}`.padEnd(300_000));
}

/** Gives a stream of `fillSegments` a local retention, and waits until it has left the node's disk as far as it will. */
export async function archiveSegments(url: string, name: string): Promise<void> {
  await withClient(url, async ({ streams }) => {
    // The first use of an archive must be retried if its claim is slow.
    await eventually(() => streams.updateStream({ name, settings: localRetention }));
    await until(async () => ((await streams.getStream({ name })).stream?.archive?.endOffset ?? 0n) >= 12n);
  });
  await untilEvicted(url, name);
}

export async function untilEvicted(url: string, name: string): Promise<void> {
  await withClient(url, ({ streams }) =>
    until(async () => ((await streams.getStream({ name })).stream?.archive?.localStart ?? 0n) >= 8n),
  );
}

/** The files of the pieces in an archive's folder, in the order of the log. */
export function piecesIn(folder: string): string[] {
  const pieces = filesIn(folder).filter((file) => /\/archive\/\d+\/\d/.test(file));
  return pieces.sort((a, b) => a.localeCompare(b, "en", { numeric: true }));
}

/** Waits until a sweep has applied bounds that were noted after this call. */
export async function sweeps(archive: string): Promise<void> {
  const file = path.join(archive, "archive/sweep");
  const notes = new Set<string>();
  await until(() => notes.add(fs.existsSync(file) ? fs.readFileSync(file, "utf8") : "").size > 3);
}
