/**
 * The batches with which a rebuilt `_meta` begins, after a repair or a restore.
 * @module
 */
import { present } from "../base/assert.ts";
import { joinBytes } from "../base/bytes.ts";
import type { Hash } from "../host/hash.ts";
import { readHeader } from "../log/format/batch-reader.ts";
import { type BatchFields, firstCheckpoint, writeBatchHeader } from "../log/format/batch-writer.ts";
import { batchMaxBytes } from "../log/format/format.ts";
import { BatchKind, batchHeaderBytes } from "../model/batch.ts";
import { metaGroup } from "../model/stream-name.ts";
import { defaultThresholds } from "../model/thresholds.ts";
import type { CatalogueFacts } from "../wire/catalogue.ts";
import { firstPosition, type PagePosition } from "../wire/catalogue-page.ts";
import { type CheckpointState, encodeCheckpoint } from "../wire/checkpoint.ts";
import { encodeMetaChange } from "./change.ts";
import type { CatalogueEntries } from "./entries.ts";
import { pageAt } from "./paging.ts";

export interface RebuiltCatalogue {
  readonly position: Pick<BatchFields, "index" | "baseOffset" | "term" | "appendTimeMicros">;
  readonly state: Omit<CheckpointState, "catalogue">;
  readonly facts: CatalogueFacts;
  /** Their ids are below the index of `position`. */
  readonly entries: CatalogueEntries;
  readonly pageMaxBytes?: number | undefined;
}

/** A checkpoint and its pages, as in a segment. They must replace the old log in one step. */
export function rebuiltLog(rebuilt: RebuiltCatalogue, hash: Hash): Uint8Array {
  const { position, state, facts, entries, pageMaxBytes: maxBytes = defaultThresholds.pageMaxBytes } = rebuilt;
  const entryBytes = facts.features.includes("many_streams") ? entries.compactBytes : entries.plainBytes;
  // A catalogue that no batch can hold has lost the record of its features.
  const isPaged = facts.features.includes("packed_streams") || entryBytes > batchMaxBytes;
  const features = [...facts.features, "many_streams", "packed_streams"] as const;
  const catalogue = isPaged
    ? { ...facts, features, streams: [], isPaged }
    : { ...facts, streams: [...entries.values()] };
  const checkpoint = firstCheckpoint(
    { ...position, group: metaGroup },
    encodeCheckpoint({ ...state, catalogue }),
    hash,
  );
  const pages: Uint8Array[] = [];
  for (let due: PagePosition | undefined = firstPosition(position.index); isPaged && due;) {
    const page = pageAt(due, { entries, maxBytes });
    pages.push(batchAfter(pages.at(-1) ?? checkpoint, encodeMetaChange({ kind: "page", ...page }), hash));
    due = page.end;
  }
  // rule rebuilt-catalogue-has-its-pages: no node has the entries from which it could append them later
  return joinBytes([checkpoint, ...pages]);
}

function batchAfter(previous: Uint8Array, payload: Uint8Array, hash: Hash): Uint8Array {
  const header = present(readHeader(previous, metaGroup, hash), "the previous batch is valid");
  const [index, baseOffset] = [header.index + 1, header.baseOffset + header.recordCount];
  const batch = joinBytes([new Uint8Array(batchHeaderBytes), payload]);
  const fields = { ...header, kind: BatchKind.records, index, baseOffset, recordCount: 1 };
  writeBatchHeader(batch, payload, fields, header.digest, hash, batch);
  return batch;
}
