import type { LogPosition } from "../../log/types.ts";
import { StreamsSeen } from "../offline/streams-seen.ts";
import type { CopiedLog } from "./manifest.ts";
import { readPiece } from "./pieces.ts";
import type { Store } from "./store.ts";

/**
 * Reads the streams and the access policy from a copy of `_meta`.
 * @throws {CommandError} A piece of the backup (see `pieces.ts`) is missing or corrupt.
 */
export async function readCatalogue(
  store: Store,
  meta: CopiedLog,
): Promise<{ seen: StreamsSeen; end: LogPosition | undefined }> {
  const seen = new StreamsSeen();
  let end: LogPosition | undefined;
  for (const piece of meta.pieces) {
    const run = await readPiece(store, piece, end);
    for (const batch of run.batches) seen.visit(batch, true);
    end = run.end;
  }
  return { seen, end };
}
