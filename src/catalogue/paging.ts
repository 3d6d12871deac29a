/**
 * With the feature `packed_streams`, a checkpoint of `_meta` has only the facts. The leader then appends the entries in
 * pages, and other changes go on between them.
 * - The pages have the entries exactly as of their checkpoint. So a reader applies all later changes as usual.
 * - Until the last page is committed, every replica keeps the originals of the entries that change. So a new leader
 *   continues after the last page in its log.
 * - A page that doesn't continue the earlier ones has no effect.
 * @module
 */
import { varintBytes } from "../base/varint.ts";
import type { StoredStream } from "../wire/catalogue.ts";
import { type CataloguePage, firstPosition, type PagePosition, startsAt } from "../wire/catalogue-page.ts";
import { ownBytesOf, placementText } from "../wire/compact-streams.ts";
import { splitCreation } from "../wire/split-creation.ts";
import { CatalogueEntries } from "./entries.ts";

/** The state after a checkpoint or a page. */
interface Step {
  readonly index: number;
  /** The start of the next page. Undefined if the checkpoint is complete. */
  readonly due: PagePosition | undefined;
  /** The batches of the checkpoint's pages so far. */
  readonly pageBytes: number;
}

/** The id, the time and the references of an entry, with their usual sizes. */
const usualVariableBytes = 8;
const branchMaxBytes = 20;

export class Paging {
  /** How often an entry has changed since the newest checkpoint. */
  entryChanges = 0;
  #committed: Step;
  #uncommitted: Step[] = [];
  /** The entries that have changed since the committed checkpoint, as they were then. Undefined if it is complete. */
  #originals: CatalogueEntries | undefined;

  /** Begins at a committed checkpoint. */
  constructor(index: number, isPaged: boolean) {
    this.#committed = checkpointStep(index, isPaged);
    this.#originals = isPaged ? new CatalogueEntries() : undefined;
  }

  /** The state at the end of the log. */
  get latest(): Step {
    return this.#uncommitted.at(-1) ?? this.#committed;
  }

  addCheckpoint(index: number, isPaged: boolean): void {
    this.#uncommitted.push(checkpointStep(index, isPaged));
    this.entryChanges = 0;
  }

  /** Returns whether the page counts. */
  addPage(index: number, page: CataloguePage, bytes: number): boolean {
    const { due, pageBytes } = this.latest;
    if (!startsAt(page, due)) return false;
    this.#uncommitted.push({ index, due: page.end, pageBytes: pageBytes + bytes });
    return true;
  }

  truncate(index: number): void {
    this.#uncommitted = this.#uncommitted.filter((step) => step.index < index);
  }

  /** The entries must have all changes below `end`, and no later one. */
  commit(end: number): void {
    for (let step = this.#uncommitted[0]; step && step.index < end; step = this.#uncommitted[0]) {
      if (step.due?.checkpointIndex !== this.#committed.due?.checkpointIndex)
        this.#originals = step.due && new CatalogueEntries();
      this.#committed = step;
      this.#uncommitted.shift();
    }
  }

  /** Must be called before an entry is changed or removed. */
  beforeChange(id: number, entries: CatalogueEntries): void {
    this.entryChanges += 1;
    const { due } = this.#committed;
    if (due === undefined || id < due.id || id >= due.checkpointIndex || this.#originals?.has(id)) return;
    const original = entries.get(id);
    // rule pages-as-of-checkpoint: a reader would apply a change twice, or lack a stream that a change refers to
    if (original) this.#originals?.put(original);
  }

  /** Undefined if no page is due, or if its checkpoint is not committed yet. */
  nextPage(entries: CatalogueEntries, maxBytes: number): CataloguePage | undefined {
    const { due } = this.latest;
    // rule pages-await-commit: the entries would lack the uncommitted changes before the checkpoint
    if (due?.checkpointIndex !== this.#committed.due?.checkpointIndex) return undefined;
    return due && pageAt(due, { entries, originals: this.#originals, maxBytes });
  }
}

function checkpointStep(index: number, isPaged: boolean): Step {
  return { index, due: isPaged ? firstPosition(index) : undefined, pageBytes: 0 };
}

interface PageSource {
  readonly entries: CatalogueEntries;
  /** These take the place of `entries` with the same id, or of deleted ones. */
  readonly originals?: CatalogueEntries | undefined;
  /** The page ends with the entry or name that reaches about this size. */
  readonly maxBytes: number;
}

export function pageAt(start: PagePosition, { entries, originals, maxBytes }: PageSource): CataloguePage {
  const { checkpointIndex } = start;
  const streams: StoredStream[] = [];
  const nameOrder: number[] = [];
  const pageTo = (end: PagePosition | undefined) => ({ start, end, contents: () => ({ streams, nameOrder }) });
  const nextId = (id: number) => Math.min(entries.next(id) ?? checkpointIndex, originals?.next(id) ?? checkpointIndex);
  const inTables = new Set<string>();
  const tableBytes = (value: string) => (inTables.has(value) ? 0 : inTables.add(value) && value.length);
  let bytes = 0;
  for (let id = nextId(start.id); id < checkpointIndex; id = nextId(id + 1)) {
    if (bytes >= maxBytes) return pageTo({ checkpointIndex, id, name: "" });
    const stream = originals?.get(id) ?? (entries.get(id) as StoredStream);
    const { voters, state } = splitCreation(stream.creation);
    streams.push(stream);
    bytes += ownBytesOf(stream) + usualVariableBytes + (stream.branches?.length ?? 0) * branchMaxBytes;
    bytes += tableBytes(voters) + tableBytes(state) + tableBytes(placementText(stream.nodes));
  }
  // The order lacks the streams that were deleted since the checkpoint. A reader sorts those in.
  for (const id of entries.names.idsFrom(start.name)) {
    if (id >= checkpointIndex) continue;
    if (bytes >= maxBytes) return pageTo({ checkpointIndex, id: checkpointIndex, name: entries.nameOf(id) ?? "" });
    nameOrder.push(id);
    bytes += varintBytes(id);
  }
  return pageTo(undefined);
}
