/**
 * An empty file in the data folder of a node that has met another voter. The journal may be the only other record of
 * that, and a repair that lacks it must not make the node a cluster of its own.
 * @module
 */
import type { Disk } from "../host/disk.ts";
import type { MemberList } from "../model/member.ts";
import { writeSynced } from "./disk/files.ts";
import { peersMarkerName } from "./format/format.ts";

/** Writes the marker once there is another voter. After a failure, tries again at the next change of the members. */
export function markPeers(members: MemberList, disk: Disk, folder: string, failed: (error: unknown) => void): void {
  let isMarked = false;
  const check = () => {
    if (isMarked || !members.members().some(({ isSelf, role }) => !isSelf && role === "voter")) return;
    isMarked = true;
    write(disk, folder).catch((error: unknown) => {
      isMarked = false;
      failed(error);
    });
  };
  members.onChange(check);
  check();
}

async function write(disk: Disk, folder: string): Promise<void> {
  if ((await disk.list(folder))?.includes(peersMarkerName)) return;
  await writeSynced(disk, `${folder}/${peersMarkerName}`, []);
  await disk.syncFolder(folder);
}
