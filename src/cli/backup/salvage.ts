/**
 * `tailrace restore --salvage`: prints the intact records that a restore of a damaged backup loses. A log can begin
 * only with a checkpoint and has no gaps, so such records can't be restored at their offsets.
 * @module
 */

import type { CopiedLog } from "../../archive/manifest.ts";
import { objectKeyOf } from "../../archive/objects.ts";
import { keyOf, validBatches } from "../../archive/pieces.ts";
import type { Store } from "../../archive/store.ts";
import { coldCode, UnreadableError } from "../../archive/unreadable-error.ts";
import { piecesOf, readArchivedPiece } from "../../backup/archived-part.ts";
import { chooseBackup } from "../../backup/choice.ts";
import { consumersName } from "../../backup/selection.ts";
import { keptPart, type PartChoice, surveyLog } from "../../backup/survey.ts";
import { counted } from "../../base/units.ts";
import { BatchKind, type StoredBatch } from "../../model/batch.ts";
import { metaGroup } from "../../offline/check/streams-seen.ts";
import { fromPosition } from "../../wire/position.ts";
import { fromMicros } from "../../wire/timestamp.ts";
import { notice } from "../common/notice.ts";
import { standardOutput } from "../common/output.ts";
import { jsonLines } from "../read/json-printer.ts";
import type { CheckOptions } from "./check.ts";
import { openStore } from "./open-store.ts";

export async function salvage(place: string, options: CheckOptions): Promise<void> {
  const store = openStore(place);
  const manifest = await chooseBackup(store, options);
  const output = standardOutput();
  let total = 0;
  for (const log of manifest.logs.filter(({ id, name }) => id !== metaGroup && name !== consumersName)) {
    for await (const batch of lostBatches(store, log, options.part)) {
      if (batch.kind !== BatchKind.records) continue;
      await output.write(linesOf(batch, log.name));
      total += batch.recordCount;
    }
  }
  notice(`Salvaged ${counted(total, "record")} that a restore of backup ${manifest.name} loses.`);
}

/** The intact batches of a log that can't be read after a restore, in order. */
async function* lostBatches(store: Store, log: CopiedLog, choice: PartChoice): AsyncGenerator<StoredBatch> {
  const kept = keptPart(await surveyLog(store, log, () => {}), choice);
  for await (const piece of piecesOf(store, log)) {
    if (kept !== undefined && typeof (await readArchivedPiece(store, log.id, piece)) !== "string") continue;
    const range = { streamId: log.id, startIndex: piece.start.index, endIndex: piece.end.index };
    yield* validBatches(range, await bytesOf(store, objectKeyOf(log.id, piece)));
  }
  const isKept = (start: number, end: number) => kept && kept.start.index <= start && end <= kept.end.index;
  for (const piece of log.pieces.filter(({ startIndex, endIndex }) => !isKept(startIndex, endIndex))) {
    for (const batch of validBatches(piece, await bytesOf(store, keyOf(piece))))
      if (!isKept(batch.index, batch.index + 1)) yield batch;
  }
}

/** Empty if the piece is missing or unreadable. */
async function bytesOf(store: Store, key: string): Promise<Uint8Array> {
  const bytes = await store.get(key).catch((error: unknown) => {
    if (!(error instanceof UnreadableError) || error.why === coldCode) throw error;
  });
  return bytes ?? new Uint8Array();
}

function linesOf({ payload, baseOffset, appendTimeMicros, recordCount }: StoredBatch, stream: string): string {
  const fields = { payload, startOffset: fromPosition(baseOffset), appendTime: fromMicros(appendTimeMicros) };
  return jsonLines(fields, 0, recordCount, stream);
}
