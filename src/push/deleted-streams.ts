/**
 * Counts the records that subscriptions have missed in deleted streams. The deletion in `_meta` tells where a stream
 * ended, and the group in `_consumers` how far the subscription got. One commit adds the difference, deletes the group
 * and advances `countedIndex`. So each record counts once, whichever senders fail. If the difference is unknown, the
 * commit raises `uncountedLosses`.
 * @module
 */
import { present } from "../base/assert.ts";
import { metaName } from "../model/stream-name.ts";
import { coversStream } from "../model/stream-pattern.ts";
import type { Deletion } from "../stream/meta-log.ts";
import type { StoredStream } from "../wire/catalogue.ts";
import type { Dispatcher, Orphan } from "./dispatcher.ts";
import type { ChangeOptions, Subscription, SubscriptionChange } from "./subscriptions.ts";
import type { SenderContext, StreamEnd } from "./types.ts";

/** How many streams one commit counts. */
const commitStreamsMax = 100;

/** At least one of `orphan` and `deletion` is known. */
interface Loss {
  readonly streamId: number;
  readonly orphan: Orphan | undefined;
  readonly deletion?: Deletion;
  readonly witnessed?: Witnessed | undefined;
}

/** A stream that was deleted while this sender ran. */
interface Witnessed {
  readonly entry: StoredStream;
  readonly end: KnownEnd | undefined;
}

export interface KnownEnd extends Pick<StreamEnd, "endOffset" | "appendTimeMicros"> {
  readonly isClosed: boolean;
}

/** Indexes of `_meta`. */
interface Scan {
  /** The deletions below this index were trimmed before this sender could read them. */
  readonly trimmedIndex: number;
  readonly lastSegmentIndex: number;
  readonly endIndex: number;
}

interface Missed {
  readonly count: number;
  readonly mayBeMore?: boolean;
}

type Store = (name: string, change: SubscriptionChange, options: ChangeOptions) => Promise<void>;

export class DeletedStreams {
  readonly #context: SenderContext;
  readonly #store: Store;
  /** The catalogue's end when this sender began. It may lag behind the deletions that the last one has counted. */
  readonly #firstIndex: number;
  /** This sender has counted the deletions below this index. */
  #readIndex: number | undefined;
  /** By id, until they are counted. */
  readonly #witnessed = new Map<number, Witnessed>();

  constructor(context: SenderContext, store: Store) {
    this.#context = context;
    this.#store = store;
    this.#firstIndex = context.local.catalogue.end;
  }

  /** @param end The last end that was reported before the deletion. */
  witness(entry: StoredStream, end: KnownEnd | undefined): void {
    this.#witnessed.set(entry.id, { entry, end });
  }

  /** Counts the deletions up to now. After a failure, the next call continues. */
  async count(dispatchers: readonly Dispatcher[]): Promise<void> {
    const { local } = this.#context;
    const endIndex = local.catalogue.end;
    const all = dispatchers.map((dispatcher) => ({ dispatcher, orphans: new Map(dispatcher.orphans) }));
    const witnessed = new Map(this.#witnessed);
    const counted = dispatchers.map(({ subscription }) => subscription.countedIndex ?? 0);
    const startIndex = this.#readIndex ?? Math.min(this.#firstIndex, ...counted);
    const deletions = all.length === 0 ? [] : await local.meta.deletions(startIndex);
    const meta = present(local.get(metaName).log.replica, "every node has the catalogue");
    const trimmedIndex = startIndex < meta.storage.base.index ? Math.min(meta.storage.base.index, endIndex) : 0;
    const scan = { trimmedIndex, lastSegmentIndex: meta.storage.segmentSizes().at(-1)?.firstIndex ?? 0, endIndex };
    const results = await Promise.allSettled(
      all.map(({ dispatcher, orphans }) => {
        const losses: Loss[] = [];
        for (const deletion of deletions) {
          const { streamId, extent } = deletion;
          if (extent === undefined || coversStream(dispatcher.subscription.streams, extent.name)) {
            losses.push({ streamId, deletion, orphan: orphans.get(streamId), witnessed: witnessed.get(streamId) });
            orphans.delete(streamId);
          }
        }
        for (const [streamId, orphan] of orphans) losses.push({ streamId, orphan });
        return this.#commit(dispatcher, losses, scan);
      }),
    );
    for (const result of results) if (result.status === "rejected") throw result.reason;
    this.#readIndex = endIndex;
    for (const id of witnessed.keys()) this.#witnessed.delete(id);
  }

  /** @param losses In the order of their deletions. */
  async #commit(dispatcher: Dispatcher, losses: readonly Loss[], scan: Scan): Promise<void> {
    const { name, id, countedIndex = -1 } = dispatcher.subscription;
    // The index also advances without losses, or the next sender would find it trimmed.
    if (losses.length === 0 && countedIndex >= scan.lastSegmentIndex) return;
    for (let at = 0; at === 0 || at < losses.length; at += commitStreamsMax) {
      const some = losses.slice(at, at + commitStreamsMax);
      const nextIndex = losses[at + commitStreamsMax]?.deletion?.index;
      const add: SubscriptionChange = (known) => {
        if (known?.id !== id) return known;
        let { deleted, uncountedLosses } = known;
        if (known.countedIndex !== undefined && known.countedIndex < scan.trimmedIndex) uncountedLosses++;
        for (const loss of some) {
          const [records, close] = [missedIn(loss, known), missedClose(loss, known)];
          deleted += records.count + close.count;
          if (records.mayBeMore || close.mayBeMore) uncountedLosses++;
        }
        const counted = { ...known, deleted, uncountedLosses };
        if (known.countedIndex === undefined && nextIndex !== undefined) return counted;
        return { ...counted, countedIndex: Math.max(known.countedIndex ?? 0, nextIndex ?? scan.endIndex) };
      };
      await this.#store(name, add, { deletes: some.flatMap(({ orphan }) => orphan?.groups ?? []) });
      for (const { streamId } of some) dispatcher.orphans.delete(streamId);
    }
  }
}

function missedIn(
  { orphan, deletion, witnessed }: Loss,
  { countedIndex, fromMicros, streams, events }: Subscription,
): Missed {
  if (deletion !== undefined && deletion.index < (countedIndex ?? 0)) return { count: 0 };
  const count = orphan?.missed(deletion?.extent?.endOffset) ?? 0;
  // Without `countedIndex`, an older sender may have delivered the records, and dropped the group.
  if (deletion === undefined || countedIndex === undefined) return { count };
  const { extent } = deletion;
  const { entry, end } = witnessed ?? {};
  if (extent === undefined)
    return { count, mayBeMore: !entry || (!entry.fork?.isDraft && coversStream(streams, entry.creation.name)) };
  // An open stream has a group only if it has lost its close.
  if (events === "closes" && extent.closed === false) return { count: 0 };
  if (events === "closes" || orphan?.hasStart || extent.endOffset <= extent.startOffset) return { count };
  if (extent.createdMicros >= fromMicros) return { count: extent.endOffset - extent.startOffset };
  if (end && end.appendTimeMicros < fromMicros) return { count: Math.max(extent.endOffset - end.endOffset, 0) };
  return { count, mayBeMore: true };
}

/** Counts a close that the stream's group had not learned of. `missedIn` counts any other. */
function missedClose(
  { orphan, deletion, witnessed }: Loss,
  { countedIndex = 0, fromMicros, events }: Subscription,
): Missed {
  if (events === "records" || deletion?.extent === undefined || deletion.index < countedIndex) return { count: 0 };
  const { closed, endOffset, createdMicros } = deletion.extent;
  const isInGroup = orphan?.hasStart && orphan.missed(endOffset + 1) === orphan.missed(endOffset);
  // A reported close gets a worker, unless it is older than the subscription.
  const isOld = orphan === undefined && witnessed?.end?.isClosed;
  if (closed === false || isInGroup || isOld) return { count: 0 };
  return closed && createdMicros >= fromMicros ? { count: 1 } : { count: 0, mayBeMore: true };
}
