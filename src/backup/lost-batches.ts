import type { CopiedLog } from "../archive/manifest.ts";
import { objectKeyOf } from "../archive/objects.ts";
import { keyOf, validBatches } from "../archive/pieces.ts";
import type { Store } from "../archive/store.ts";
import { UnreadableError } from "../archive/unreadable-error.ts";
import type { StoredBatch } from "../model/batch.ts";
import { piecesOf, readArchivedPiece } from "./archived-part.ts";
import { keptPart, type PartChoice, surveyLog } from "./survey.ts";

/** The intact batches of a log that can't be read after a restore, in order. */
export async function* lostBatches(store: Store, log: CopiedLog, choice: PartChoice): AsyncGenerator<StoredBatch> {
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
    if (!(error instanceof UnreadableError) || error.isCold) throw error;
  });
  return bytes ?? new Uint8Array();
}
