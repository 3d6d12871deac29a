/**
 * Counts the records that subscriptions have missed in deleted streams. The deletion in `_meta` tells where a stream
 * ended, and the group in `_consumers` how far the subscription got. One commit adds the difference, deletes the group
 * and advances `countedIndex`. So each record counts once, whichever senders fail.
 * @module
 */
import { coversStream } from "../model/stream-pattern.ts";
import type { Deletion } from "../stream/meta-log.ts";
import type { Dispatcher, Orphan } from "./dispatcher.ts";
import type { ChangeOptions, Subscription, SubscriptionChange } from "./subscriptions.ts";
import type { SenderContext } from "./types.ts";

/** How many streams one commit counts. */
const commitStreamsMax = 100;

/** At least one of `orphan` and `deletion` is known. */
interface Loss {
  readonly streamId: number;
  readonly orphan: Orphan | undefined;
  readonly deletion?: Deletion;
}

type Store = (name: string, change: SubscriptionChange, options: ChangeOptions) => Promise<void>;

export class DeletedStreams {
  readonly #context: SenderContext;
  readonly #store: Store;
  /** The catalogue's end when this sender began. It may lag behind the deletions that the last one has counted. */
  readonly #firstIndex: number;
  /** This sender has counted the deletions below this index. */
  #readIndex: number | undefined;

  constructor(context: SenderContext, store: Store) {
    this.#context = context;
    this.#store = store;
    this.#firstIndex = context.local.catalogue.end;
  }

  /** Counts the deletions up to now. After a failure, the next call continues. */
  async count(dispatchers: readonly Dispatcher[]): Promise<void> {
    const { local } = this.#context;
    const endIndex = local.catalogue.end;
    const all = dispatchers.map((dispatcher) => ({ dispatcher, orphans: new Map(dispatcher.orphans) }));
    const counted = dispatchers.map(({ subscription }) => subscription.countedIndex ?? 0);
    const startIndex = this.#readIndex ?? Math.min(this.#firstIndex, ...counted);
    const deletions = all.length === 0 ? [] : await local.meta.deletions(startIndex);
    const results = await Promise.allSettled(
      all.map(({ dispatcher, orphans }) => {
        const losses: Loss[] = [];
        for (const deletion of deletions) {
          const { streamId, name } = deletion;
          if (coversStream(dispatcher.subscription.streams, name)) {
            losses.push({ streamId, deletion, orphan: orphans.get(streamId) });
            orphans.delete(streamId);
          }
        }
        for (const [streamId, orphan] of orphans) losses.push({ streamId, orphan });
        return this.#commit(dispatcher, losses, endIndex);
      }),
    );
    for (const result of results) if (result.status === "rejected") throw result.reason;
    this.#readIndex = endIndex;
  }

  /** @param losses In the order of their deletions. */
  async #commit(dispatcher: Dispatcher, losses: readonly Loss[], endIndex: number): Promise<void> {
    const { name, id } = dispatcher.subscription;
    if (losses.length === 0 && dispatcher.subscription.countedIndex !== undefined) return;
    for (let at = 0; at === 0 || at < losses.length; at += commitStreamsMax) {
      const some = losses.slice(at, at + commitStreamsMax);
      const nextIndex = losses[at + commitStreamsMax]?.deletion?.index;
      const add: SubscriptionChange = (known) => {
        if (known?.id !== id) return known;
        const deleted = some.reduce((sum, loss) => sum + missedIn(loss, known), known.deleted);
        if (known.countedIndex === undefined && nextIndex !== undefined) return { ...known, deleted };
        return { ...known, deleted, countedIndex: Math.max(known.countedIndex ?? 0, nextIndex ?? endIndex) };
      };
      await this.#store(name, add, { deletes: some.flatMap(({ orphan }) => orphan?.groups ?? []) });
      for (const { streamId } of some) dispatcher.orphans.delete(streamId);
    }
  }
}

function missedIn({ orphan, deletion }: Loss, { countedIndex, fromMicros }: Subscription): number {
  if (deletion !== undefined && deletion.index < (countedIndex ?? 0)) return 0;
  if (orphan !== undefined) return orphan.missed(deletion?.endOffset);
  // Without `countedIndex`, an older sender may have delivered the records, and dropped the group.
  if (deletion === undefined || countedIndex === undefined || deletion.createdMicros < fromMicros) return 0;
  return Math.max(deletion.endOffset - deletion.startOffset, 0);
}
