/**
 * Presents the archive's stranded objects to the API.
 * @module
 */

import { create } from "@bufbuild/protobuf";
import { sentencesOf } from "../../../archive/archive-error.ts";
import type { Survey } from "../../../archive/live/survey.ts";
import type { Store } from "../../../archive/store.ts";
import { archivedPieceOf, chainsOf, readStranded, strandedKeysMax } from "../../../archive/stranded.ts";
import { counted } from "../../../base/units.ts";
import { BatchKind } from "../../../model/batch.ts";
import { invalidField } from "../../../model/errors.ts";
import type { Notice } from "../../../model/notice.ts";
import {
  type ListStrandedObjectsResponse,
  ListStrandedObjectsResponseSchema,
  type ReadStrandedObjectResponse,
  ReadStrandedObjectResponseSchema,
  StrandedObjectsSchema,
  UncomparedStreamSchema,
} from "../../../wire/gen/tailrace/v1/archive_pb.ts";
import { fromPosition } from "../../../wire/position.ts";
import { fromMicros } from "../../../wire/timestamp.ts";

/** Each run costs two downloads. */
const pageEntriesMax = 64;

/** @param pageToken A stream's id, and how many of its runs earlier pages have. @throws {ArchiveError} */
export async function strandedPage(survey: Survey, pageToken: string): Promise<ListStrandedObjectsResponse> {
  if (!/^(\d{1,16}\/\d{1,9})?$/.test(pageToken))
    throw invalidField("page_token", "it is not from this call", "Use next_page_token of the previous response");
  const [firstId = 0, skipped = 0] = pageToken.split("/").map(Number);
  const page = create(ListStrandedObjectsResponseSchema);
  let keys = 0;
  for await (const { streamId, stranded, failure } of survey.streams(firstId)) {
    for (const [at, entry] of (failure === undefined ? chainsOf(stranded) : [failure]).entries()) {
      if (streamId === firstId && at < skipped) continue;
      if (keys >= strandedKeysMax || page.runs.length + page.failures.length >= pageEntriesMax)
        return { ...page, nextPageToken: `${streamId}/${at}` };
      if ("why" in entry) {
        page.failures.push(create(UncomparedStreamSchema, { name: entry.name, message: sentencesOf(entry) }));
        continue;
      }
      keys += entry.length;
      const run = await survey.describe(entry);
      page.runs.push(
        create(StrandedObjectsSchema, {
          ...run,
          streamId: fromPosition(streamId),
          startOffset: fromPosition(run.startOffset),
          endOffset: fromPosition(run.endOffset),
          bytes: fromPosition(run.bytes),
        }),
      );
    }
  }
  return page;
}

/** @throws {ArchiveError} */
export async function strandedRecords(store: Store, key: string): Promise<ReadStrandedObjectResponse> {
  const piece = archivedPieceOf(key);
  if (piece === undefined)
    throw invalidField("key", "it names no archived piece", "Use a key from ListStrandedObjects");
  const { batches, fault } = await readStranded(store, piece);
  return create(ReadStrandedObjectResponseSchema, {
    fault,
    batches: batches
      .filter(({ kind }) => kind === BatchKind.records)
      .map(({ payload, baseOffset, recordCount, appendTimeMicros }) => ({
        payload,
        recordCount,
        startOffset: fromPosition(baseOffset),
        appendTime: fromMicros(appendTimeMicros),
      })),
  });
}

/** For `cluster status`. */
export function strandedNotices(count: number): Notice[] {
  if (count === 0) return [];
  const what = `the archive has ${counted(count, "stranded object")}, with records that streams may have lost`;
  const todo = 'Run "tailrace archive salvage", and then "tailrace archive adopt --accept-loss"';
  return [{ kind: "archive_stranded", severity: "warning", what, todo }];
}
