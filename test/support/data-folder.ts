import * as fs from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { after } from "node:test";
import { type Clock, systemClock } from "../../src/host/clock.ts";
import type { Disk } from "../../src/host/disk.ts";
import { systemHash } from "../../src/host/hash.ts";
import { nodeDisk } from "../../src/host/node-disk.ts";
import { systemRandom } from "../../src/host/random.ts";
import { openDataFolder } from "../../src/log/data-folder.ts";
import type { LogOptions } from "../../src/log/state/settings.ts";
import type { DataFolder } from "../../src/log/state/types.ts";

/** A small journal, whose files are faster to create. */
export const smallLog: LogOptions = { journalFileBytes: 4 << 20, journalFiles: 4, arenaBytes: 4 << 20 };

/** A new folder that is removed when the tests of the file are done. */
export function temporaryFolder(): string {
  const folder = fs.mkdtempSync(path.join(os.tmpdir(), "tailrace-test-"));
  // A node that a later hook stops may still create files.
  after(() => fs.rmSync(folder, { recursive: true, force: true, maxRetries: 5 }));
  return folder;
}

/** Opens a data folder, by default with the real disk and clock. */
export function openFolder(
  data: string,
  disk: Disk = nodeDisk(),
  clock: Clock = systemClock,
  settings: LogOptions = {},
): Promise<DataFolder> {
  return openDataFolder({
    path: data,
    disk,
    clock,
    hash: systemHash,
    random: systemRandom,
    settings: { ...smallLog, ...settings },
  });
}
