/**
 * Verifies checkpoints (invariant 10 in docs/internals/replication.md): each one must match the state that follows from
 * the base of the log and the batches after it.
 * @module
 */

import type { GroupLog } from "../../log/state/types.ts";
import { BatchKind } from "../../model/batch.ts";
import type { TermStart } from "../../raft/log-view.ts";
import { decodeStoredCheckpoint } from "../../replica/checkpoints.ts";
import { hexOf, votersIn } from "../../replica/core-batch.ts";
import { Producers } from "../../stream/producers.ts";
import { UndoList } from "../../stream/undo-list.ts";
import type { StoredProducer } from "../../wire/checkpoint.ts";
import { must } from "../common/must.ts";

/** Verifies all checkpoints of a log. Returns how many it verified, not counting the checkpoint at the log's base. */
export async function checkCheckpoints(log: GroupLog): Promise<number> {
  const undo = new UndoList();
  const producers = new Producers(undo);
  const starts: TermStart[] = [];
  let [voters, appendTimeMicros, checked] = ["", 0, 0];
  for (let next = log.base.index; next < log.durableEnd.index;) {
    const batches = await log.read({ from: { index: next }, belowIndex: log.durableEnd.index, maxBytes: 1 << 20 });
    for (const batch of batches) {
      const { index, term, producer, kind, baseOffset: startOffset, recordCount } = batch;
      const name = `batch ${index} of group ${log.group}`;
      must(batch.appendTimeMicros >= appendTimeMicros, `${name} has an earlier time than its predecessor`);
      const votersHere = votersIn(batch)?.join();
      if (kind === BatchKind.checkpoint) {
        const stored = decodeStoredCheckpoint(batch);
        if (index === log.base.index) producers.restore(stored.producers);
        else {
          const rebuilt = producers.snapshot(appendTimeMicros);
          producers.checkpointed(index, appendTimeMicros);
          must(textOf(stored.producers) === textOf(rebuilt), `invariant 10: ${name} has the wrong producers`);
          must(votersHere === voters, `invariant 10: ${name} has the wrong voters: ${votersHere}, not ${voters}`);
          const from = Math.max(log.base.index, stored.termStarts[0]?.index ?? index);
          must(
            startsOf(stored.termStarts, from) === startsOf(starts, from),
            `invariant 10: ${name} has the wrong terms`,
          );
          checked += 1;
        }
      }
      if (votersHere !== undefined) voters = votersHere;
      if (term > (starts.at(-1)?.term ?? -1)) starts.push({ term, index });
      appendTimeMicros = batch.appendTimeMicros;
      if (producer) {
        const digest = batch.digest.slice();
        const { sequence } = producer;
        producers.add(producer, { sequence, index, startOffset, recordCount, appendTimeMicros, digest });
        undo.commit(index + 1);
      }
      next = index + 1;
    }
    if (batches.length === 0) break;
  }
  return checked;
}

function startsOf(starts: readonly TermStart[], above: number): string {
  const later = starts.filter(({ index }) => index > above);
  return later.map(({ term, index }) => `${term}@${index}`).join();
}

function textOf(producers: readonly StoredProducer[]): string {
  const texts = producers.map(({ id, epoch, sequence, index, startOffset, recordCount, appendTimeMicros, digest }) => {
    return [hexOf(id), epoch, sequence, index, startOffset, recordCount, appendTimeMicros, hexOf(digest)].join();
  });
  return texts.sort().join("\n");
}
