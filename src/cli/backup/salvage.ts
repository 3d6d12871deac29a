/**
 * `tailrace restore --salvage`: prints the intact records that a restore of a damaged backup loses. A log can begin
 * only with a checkpoint and has no gaps, so such records can't be restored at their offsets.
 * @module
 */

import { chooseBackup } from "../../backup/choice.ts";
import { lostBatches } from "../../backup/lost-batches.ts";
import { counted } from "../../base/units.ts";
import { BatchKind, type StoredBatch } from "../../model/batch.ts";
import { consumersName } from "../../model/stream-name.ts";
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
  const manifest = await chooseBackup(store, options, notice);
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

function linesOf({ payload, baseOffset, appendTimeMicros, recordCount }: StoredBatch, stream: string): string {
  const fields = { payload, startOffset: fromPosition(baseOffset), appendTime: fromMicros(appendTimeMicros) };
  return jsonLines(fields, 0, recordCount, stream);
}
