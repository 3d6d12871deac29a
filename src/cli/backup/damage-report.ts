/**
 * Reports the damage of a backup: to the user, and to the next backup.
 * @module
 */

import { noteDamage } from "../../archive/inventory.ts";
import { backupNames, type Manifest } from "../../archive/manifest.ts";
import type { Store } from "../../archive/store.ts";
import { metaGroup } from "../../log/check/streams-seen.ts";
import { CommandError, exitCodes, isExplained } from "../common/exit.ts";
import { notice } from "../common/notice.ts";
import { consumersName } from "./selection.ts";
import { keptPart, type Offsets, type PartChoice, type Survey } from "./survey.ts";

export const salvageHint =
  'Some of the lost offsets may be intact: "tailrace restore PLACE --salvage" prints their records';

/**
 * Names the damaged files on standard error, and notes them in the store. Returns a hint on how to replace them.
 * @throws {CommandError} The files are missing because the backup has been removed.
 */
export async function reportFiles(store: Store, { name }: Manifest, surveys: readonly Survey[]): Promise<string> {
  if (!(await backupNames(store)).includes(name)) {
    const message = `Backup ${name} was removed from ${store.name} while it was read. Run the command again.`;
    throw new CommandError(message, exitCodes.notFound);
  }
  const damage = surveys.flatMap((survey) => survey.damage);
  for (const { key, fault } of damage) notice(`${key} in ${store.name} is ${fault}.`);
  try {
    for (const { key, fault } of damage) await noteDamage(store, key, fault);
    return "If the cluster still has these records, the next backup replaces the damaged files";
  } catch (error) {
    if (!isExplained(error)) throw error;
    notice(`The damage could not be noted for the next backup. ${error.message}`);
    return "If the cluster still has these records, delete the damaged files: the next backup then replaces them";
  }
}

/** A line for each damaged log: what is damaged, and what a restore keeps of it. */
export function damageLines(surveys: readonly Survey[], choice: PartChoice): string[] {
  return surveys.map((survey) => {
    const { log, damage } = survey;
    const ranges = [...new Set(damage.filter(hasRecords).map(rangeText))];
    const damaged = `stream "${log.name}": ${ranges.length === 0 ? "no records" : ranges.join(" and ")} are damaged`;
    return `${damaged}. ${outcomeOf(survey, choice)}`;
  });
}

/** The facts that `--json` prints for each damaged log. */
export function damageJson(surveys: readonly Survey[], choice: PartChoice): object[] {
  return surveys.map((survey) => {
    const { log, damage } = survey;
    const files = damage.map(({ key, ...facts }) => ({ file: key, ...facts }));
    const offsets =
      log.id === metaGroup ? {} : { kept: keptOffsets(survey, choice), lost: lostOffsets(survey, choice) };
    return { name: log.name, streamId: log.id, files, ...offsets };
  });
}

function outcomeOf(survey: Survey, choice: PartChoice): string {
  const { log } = survey;
  if (log.id === metaGroup) return "A restore rebuilds this catalogue from the other streams";
  const [kept, lost] = [keptOffsets(survey, choice), lostOffsets(survey, choice)];
  if (lost.length === 0) return "A restore keeps all records";
  if (log.name === consumersName) return "After a restore, cursors and groups may be missing or at earlier offsets";
  const keeps = hasRecords(kept) ? rangeText(kept) : "no records";
  const reuse = kept.endOffset < log.nextOffset ? `New records reuse the offsets from ${kept.endOffset} on` : undefined;
  const next = reuse ?? `The next offset stays ${log.nextOffset}`;
  return `A restore keeps ${keeps}, and loses ${lost.map(rangeText).join(" and ")}. ${next}`;
}

function keptOffsets(survey: Survey, choice: PartChoice): Offsets {
  const [part, { nextOffset }] = [keptPart(survey, choice), survey.log];
  return { firstOffset: part?.start.offset ?? nextOffset, endOffset: part?.end.offset ?? nextOffset };
}

function lostOffsets(survey: Survey, choice: PartChoice): Offsets[] {
  const { firstOffset = 0, endOffset } = keptOffsets(survey, choice);
  const earlier = { firstOffset: survey.firstOffset, endOffset: firstOffset };
  return [earlier, { firstOffset: endOffset, endOffset: survey.log.nextOffset }].filter(hasRecords);
}

function hasRecords({ firstOffset = 0, endOffset }: Offsets): boolean {
  return firstOffset < endOffset;
}

function rangeText({ firstOffset, endOffset }: Offsets): string {
  return firstOffset === undefined ? `offsets up to ${endOffset - 1}` : `offsets ${firstOffset} to ${endOffset - 1}`;
}
