/**
 * Reports the damage of a backup: to the user, and to the next backup.
 * @module
 */

import { noteDamage } from "../archive/inventory.ts";
import { backupNames, type Manifest } from "../archive/manifest.ts";
import type { Store } from "../archive/store.ts";
import { coldCode, coldFault, coldHint } from "../archive/unreadable-error.ts";
import { endOf } from "../model/archive-list.ts";
import type { Loss } from "../model/loss-plan.ts";
import { consumersName } from "../model/stream-name.ts";
import { metaGroup } from "../offline/check/streams-seen.ts";
import { BackupError, isBackupFailure } from "./backup-error.ts";
import { allDamageOf, continuesArchive, keptPart, type Offsets, type PartChoice, type Survey } from "./survey.ts";

export const salvageHint =
  'Some of the lost offsets may be intact: "tailrace restore PLACE --salvage" prints their records';

/**
 * Names the damaged files to the user, and notes them in the store. Returns a hint on how to replace them.
 * @throws {BackupError} The files are missing because the backup has been removed, or they are only cold.
 */
export async function reportFiles(
  store: Store,
  { name }: Manifest,
  surveys: readonly Survey[],
  notify: (message: string) => void,
): Promise<string> {
  if (!(await backupNames(store)).includes(name)) {
    const message = `Backup ${name} was removed from ${store.name} while it was read. Run the command again.`;
    throw new BackupError(message, "notFound");
  }
  const damage = surveys.flatMap(allDamageOf);
  for (const { key, fault } of damage) notify(`${key} in ${store.name} is ${fault}.`);
  if (damage.some(({ fault }) => fault === coldFault)) {
    const why = `its files with ${coldCode} are not lost, but in a cold storage class`;
    throw new BackupError(`Cannot read backup ${name}: ${why}. ${coldHint}. Then run the command again.`);
  }
  try {
    for (const { key, fault } of damage) await noteDamage(store, key, fault);
    return "If the cluster still has these records, the next backup replaces the damaged files";
  } catch (error) {
    if (!isBackupFailure(error)) throw error;
    notify(`The damage could not be noted for the next backup. ${error.message}`);
    return "If the cluster still has these records, delete the damaged files: the next backup then replaces them";
  }
}

/** A line for each damaged log: what is damaged, and what a restore keeps of it. */
export function damageLines(surveys: readonly Survey[], choice: PartChoice): string[] {
  return surveys.flatMap((survey) => {
    const { log, damage, archiveDamage } = survey;
    const archived = `in the archive, ${damagedText(archiveDamage)}. After a restore, reads fail there until the files are put back or the stream is trimmed beyond them`;
    const lines = [
      ...(archiveDamage.length === 0 ? [] : [archived]),
      ...(damage.length === 0
        ? []
        : [`${damagedText(damage)}. ${outcomeOf(survey, choice)}${gapText(survey, choice)}`]),
    ];
    return lines.map((line) => `stream "${log.name}": ${line}`);
  });
}

/** The facts that `--json` prints for each damaged log. */
export function damageJson(surveys: readonly Survey[], choice: PartChoice): object[] {
  return surveys.map((survey) => {
    const { log } = survey;
    const files = allDamageOf(survey).map(({ key, ...facts }) => ({ file: key, ...facts }));
    const offsets =
      log.id === metaGroup ? {} : { kept: keptOffsets(survey, choice), lost: lostOffsets(survey, choice) };
    return { name: log.name, streamId: log.id, files, ...offsets };
  });
}

/** The offsets that a restore loses of a damaged log. For the catalogue, those of its damaged changes. */
export function lossesOf(survey: Survey, choice: PartChoice): Loss[] {
  const { log, damage, archiveDamage } = survey;
  const lost = log.id === metaGroup ? damage : lostOffsets(survey, choice);
  return [...lost, ...archiveDamage].map(({ firstOffset = 0, endOffset }) => ({
    id: log.id,
    stream: log.name,
    from: firstOffset,
    to: endOffset,
  }));
}

function damagedText(damage: readonly Offsets[]): string {
  const ranges = [...new Set(damage.filter(hasRecords).map(rangeText))];
  return `${ranges.length === 0 ? "no records" : ranges.join(" and ")} are damaged`;
}

/** Empty unless lost records lie between the archived ones and the kept part. */
function gapText(survey: Survey, choice: PartChoice): string {
  const [part, { log }] = [keptPart(survey, choice), survey];
  if (log.archived === undefined || part === undefined || continuesArchive(log, part)) return "";
  const archived = rangeText({ firstOffset: log.archived.first?.offset, endOffset: endOf(log.archived).offset });
  return `. The archived ${archived} stay readable, but reads fail after them, and the stream is not archived further, until you trim it to offset ${part.start.offset}, unless its archive has the missing records`;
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
  const [part, { log }] = [keptPart(survey, choice), survey];
  if (part === undefined) return { firstOffset: log.nextOffset, endOffset: log.nextOffset };
  const firstOffset = continuesArchive(log, part) ? log.archived?.first?.offset : part.start.offset;
  return { firstOffset, endOffset: part.end.offset };
}

function lostOffsets(survey: Survey, choice: PartChoice): Offsets[] {
  const { firstOffset = 0, endOffset } = keptOffsets(survey, choice);
  // The list of archived pieces is in the log, so it is lost with the last part.
  const archivedStart = keptPart(survey, choice) ? undefined : survey.log.archived?.first?.offset;
  const earlier = { firstOffset: archivedStart ?? survey.firstOffset, endOffset: firstOffset };
  return [earlier, { firstOffset: endOffset, endOffset: survey.log.nextOffset }].filter(hasRecords);
}

function hasRecords({ firstOffset = 0, endOffset }: Offsets): boolean {
  return firstOffset < endOffset;
}

function rangeText({ firstOffset, endOffset }: Offsets): string {
  return firstOffset === undefined ? `offsets up to ${endOffset - 1}` : `offsets ${firstOffset} to ${endOffset - 1}`;
}
