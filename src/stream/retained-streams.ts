/**
 * Finds the streams that a round of retention must check: the resident ones, and the idle ones whose hints are due or
 * unknown. The others stay rows.
 * See also: the rounds (`retention-schedule.ts`).
 * @module
 */
import type { CatalogueView } from "../catalogue/catalogue.ts";
import { hasRetentionAge, isDue, mayUseArchive } from "./hints.ts";
import type { LocalStream } from "./local-stream.ts";
import type { ResidentStreams } from "./resident-streams.ts";
import type { StreamContext } from "./stream-log.ts";

interface Sources {
  readonly context: StreamContext;
  readonly catalogue: CatalogueView;
  readonly residents: ResidentStreams;
}

/** The agreed time costs more than a row. */
const rowsPerTime = 1_024;

/** Yields once for each local log: undefined if it needs no check. */
export function* retainedStreams(sources: Sources): Iterable<LocalStream | undefined> {
  const { context, residents } = sources;
  let [rows, nowMicros]: [number, number | undefined] = [0, undefined];
  for (const id of context.logs.groups()) {
    if (rows++ % rowsPerTime === 0) nowMicros = context.time.now()?.earliestMicros;
    yield residents.resident(id) ?? (mayHaveWork(sources, id, nowMicros) ? residents.get(id) : undefined);
  }
}

function mayHaveWork({ context, catalogue, residents }: Sources, id: number, nowMicros: number | undefined): boolean {
  const { logs, outages, archive } = context;
  const log = logs.isCatalogueCurrent ? logs.peek(id) : undefined;
  if (log === undefined) return false;
  const { hints } = log;
  if (hints !== undefined) {
    if (hasRetentionAge(hints)) outages.need();
    const isCounted = archive === undefined || residents.archivedBytesOf(id) !== undefined;
    // rule idle-retention-comes-due: otherwise an idle stream would keep its records for ever
    if (isCounted && !isDue(hints, nowMicros, archive !== undefined)) return false;
  }
  const entry = logs.idle(id) && catalogue.peek(id);
  if (entry === undefined || entry.isDeleting || logs.isLeftToOthers?.(entry)) return false;
  return !entry.isRetentionPaused || mayUseArchive(hints);
}
