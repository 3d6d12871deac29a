import { type ArchiveList, endOf } from "../../model/archive-list.ts";
import { BatchKind, type StoredBatch } from "../../model/batch.ts";
import { checkpointPrefixBytes, decodeCheckpoint } from "../../wire/checkpoint.ts";
import { controlKinds } from "../../wire/control-kinds.ts";

/** Follows the list of archived pieces and the log start of one log. */
export class FactsSeen {
  /** Undefined if the stream was never archived. */
  list: ArchiveList | undefined;
  logStart = 0;

  /** The batches must be visited in order. Throws if a payload can't be decoded. */
  visit({ kind, payload }: StoredBatch): void {
    if (kind === BatchKind.checkpoint) {
      const { archive, logStart } = decodeCheckpoint(payload.subarray(checkpointPrefixBytes));
      this.list = archive;
      this.logStart = Math.max(this.logStart, logStart);
    } else if (kind === BatchKind.archived) {
      const list = controlKinds.archived.decode(payload);
      if (list.version > (this.list?.version ?? 0)) this.list = list;
    } else if (kind === BatchKind.trim)
      this.logStart = Math.max(this.logStart, controlKinds.trim.decode(payload).logStart);
  }

  /** Whether the list has all records below this offset that are not trimmed, and at least one. */
  reaches(offset: number): boolean {
    return (this.offsets?.endOffset ?? -1) >= offset;
  }

  /** The offsets of the archived records that are not trimmed. Undefined if there are none. */
  get offsets(): { readonly firstOffset: number; readonly endOffset: number } | undefined {
    if (this.list?.first === undefined) return undefined;
    const [firstOffset, endOffset] = [Math.max(this.logStart, this.list.first.offset), endOf(this.list).offset];
    return firstOffset < endOffset ? { firstOffset, endOffset } : undefined;
  }
}
