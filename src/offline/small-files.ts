/**
 * Checks the files that a node of a cluster keeps beside its journal and logs. A repair changes none of them.
 * @module
 */
import type { DiskReads } from "../host/disk.ts";
import { systemHash } from "../host/hash.ts";
import { membersFileName, syncedFrameFile } from "../log/format/format.ts";
import { readSyncedFrame } from "../log/journal/synced-frame.ts";
import { readMembers } from "../log/members-file.ts";
import { readCopyRecord } from "../membership/bootstrap-file.ts";
import { DataFolderError } from "../model/disk-errors.ts";
import type { Finding } from "./check/finding.ts";
import type { CheckedFolder } from "./check/folder-check.ts";

/** @throws {DataFolderError} The `bootstrap` file keeps the node from starting. */
export async function checkBootstrap(disk: DiskReads, folder: string): Promise<void> {
  await readCopyRecord(folder, disk, systemHash);
}

export async function smallFileFindings(disk: DiskReads, { path, id }: CheckedFolder): Promise<Finding[]> {
  const findings: Finding[] = [];
  await checkBootstrap(disk, path).catch((error: unknown) => {
    if (!(error instanceof DataFolderError)) throw error;
    findings.push({ kind: "damage", file: "bootstrap", position: 0, what: `${error.message}. ${error.todo}` });
  });
  const note = (file: string, what: string) => findings.push({ kind: "note", file, position: 0, what });
  if ((await disk.list(path))?.includes(membersFileName) && !(await readMembers(disk, path, systemHash)))
    note(membersFileName, "invalid, so a repair may not know the other nodes. A running node writes it again");
  const folder = `${path}/journal`;
  if (id.id && (await disk.list(folder))?.includes(syncedFrameFile.name)) {
    const frame = await readSyncedFrame({ disk, folder, hash: systemHash, owner: id.id });
    if (frame === undefined)
      note(
        `journal/${syncedFrameFile.name}`,
        "invalid, so the journal's end can't be checked. A running node writes it again",
      );
  }
  return findings;
}
