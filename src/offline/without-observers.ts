/**
 * `repair --without`: lets a repaired node start without the catalogues of observers that are lost for good.
 * @module
 */
import * as path from "node:path";
import { systemHash } from "../host/hash.ts";
import type { OfflineHost } from "../host/host.ts";
import { readMembers, writeMembers } from "../log/members-file.ts";
import { DataFolderError } from "../model/disk-errors.ts";
import { changingFolder } from "./check/open-folder.ts";
import type { Print } from "./repair.ts";

/** Returns false if the node still waits for these observers. @throws {DataFolderError} It doesn't wait for one of them. */
export async function giveUpObservers(
  host: OfflineHost,
  folder: string,
  { without, acceptLoss = false }: { readonly without: readonly string[]; readonly acceptLoss?: boolean },
  print: Print,
): Promise<boolean> {
  const absolute = path.resolve(folder);
  return await changingFolder(host, absolute, async ({ disk }) => {
    const members = await readMembers(disk, absolute, systemHash);
    const awaited = members?.rebuilt ? members.observers : [];
    const other = without.find((node) => !awaited.includes(node));
    if (members === undefined || other !== undefined) {
      throw new DataFolderError(
        `Cannot give up observer "${other}": the start of this node waits for ${awaited.join(", ") || "no observer"}`,
        'Start the node, and run "tailrace cluster status"',
      );
    }
    const loss = `Streams and records that only ${without.join(", ")} had`;
    if (!acceptLoss) {
      await print([`${loss} would be lost.`, "Nothing was changed. Run this again with --accept-loss"]);
      return false;
    }
    const observers = awaited.filter((node) => !without.includes(node));
    await writeMembers(disk, absolute, systemHash, { ...members, observers });
    await print([
      `${loss} are given up. If such a node returns with its folder, it drops them`,
      'Next: start the node, and run "tailrace cluster status"',
    ]);
    return true;
  });
}
