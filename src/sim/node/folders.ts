/**
 * Reads a machine's data folder in no time, as `tailrace verify` and `tailrace inspect` do.
 * @module
 */
import { systemHash } from "../../host/hash.ts";
import { DataFolderError } from "../../model/disk-errors.ts";
import { checkFolder } from "../../offline/check/folder-check.ts";
import { planFor } from "../../offline/repair.ts";
import type { RepairPlan, RepairRequest } from "../../offline/repair-plan.ts";
import { readOnlyDisk } from "../storage/read-only-disk.ts";
import { valuePattern } from "./ledger.ts";
import { dataFolder, type Machine } from "./machine.ts";

export interface Copy {
  readonly id: number;
  readonly isIntact: boolean;
  /** The first offset on the disk, and the end of the intact part. */
  readonly base: number;
  readonly end: number;
  /** The values in that part. */
  readonly values: ReadonlySet<string>;
}

/** By stream name. Empty if the folder can't be read. */
export async function copiesOn({ disk }: Machine): Promise<ReadonlyMap<string, Copy>> {
  const found = new Map<number, Set<string>>();
  const copies = new Map<string, Copy>();
  const visit = ({ group, payload }: { group: number; payload: Uint8Array }, { isConnected = false }) => {
    const values = found.get(group) ?? new Set();
    if (isConnected)
      for (const [value] of Buffer.from(payload).toString("latin1").matchAll(valuePattern)) values.add(value);
    found.set(group, values);
  };
  const folder = { path: dataFolder, disk: readOnlyDisk(disk) };
  await checkFolder(folder, { hash: systemHash, visit }, async ({ logs, names, journal }) => {
    for (const { known, end, findings } of logs) {
      copies.set(names.of(known.group) ?? "", {
        id: known.group,
        isIntact: journal?.isCorrupt === false && findings.every(({ kind }) => kind !== "damage"),
        base: known.base.offset,
        end: end?.offset ?? 0,
        values: found.get(known.group) ?? new Set(),
      });
    }
  }).catch(unlessBug);
  return copies;
}

/** The plan that `tailrace repair` shows. If the command rejects the folder, its error. */
export function repairPlanOf({ disk }: Machine, request: RepairRequest): Promise<RepairPlan | DataFolderError> {
  const folder = { path: dataFolder, disk: readOnlyDisk(disk) };
  const options = { hash: systemHash, alone: request.alone };
  return checkFolder(folder, options, (checked) => planFor(checked, request, folder.disk)).catch(unlessBug);
}

function unlessBug(error: unknown): DataFolderError {
  if (!(error instanceof DataFolderError)) throw error;
  return error;
}
