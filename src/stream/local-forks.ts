/**
 * The drafts of forks in this node's catalogue. `begin` and `end` run on the catalogue's leader.
 * See also: the steps of a fork (`model/fork.ts`), the copy (`server/service/operations/fork.ts`).
 * @module
 */
import type { Fork } from "../model/fork.ts";
import type { LocalStream } from "./local-stream.ts";
import type { MetaLog } from "./meta-log.ts";
import type { Quotas } from "./quotas/quotas.ts";
import { orDiskFull, streamNotFound } from "./stream-errors.ts";
import type { DraftEnding, Forks, NewDraft, Requester } from "./types.ts";

export interface LocalForksOptions {
  readonly meta: Pick<MetaLog, "catalogue" | "append">;
  readonly quotas: Pick<Quotas, "boundsOf">;
  /** The stream or draft that has a name. */
  readonly named: (name: string) => LocalStream | undefined;
  /** Creates a draft within the limits on streams, unless the name is taken. Returns the holder of the name. */
  readonly reserve: (draft: NewDraft, requester: Requester | undefined) => Promise<LocalStream>;
  /** Deletes a stream that has expired. */
  readonly remove: (id: number) => Promise<void>;
}

export class LocalForks implements Forks<LocalStream> {
  readonly #options: LocalForksOptions;
  /** Drafts whose end is being committed. */
  readonly #ending = new Set<number>();

  constructor(options: LocalForksOptions) {
    this.#options = options;
  }

  originOf(id: number): Fork | undefined {
    return this.#options.meta.catalogue.stream(id)?.fork;
  }

  holderOf(name: string): number | undefined {
    const stream = this.#options.named(name);
    return stream === undefined || stream.log.hasExpired || stream.log.isDeleting ? undefined : stream.id;
  }

  descendantsOf(name: string, limit: number): string[] {
    const { catalogue } = this.#options.meta;
    const names: string[] = [];
    for (const id of catalogue.descendantsOf(name)) {
      if (names.length === limit) break;
      const fork = catalogue.stream(id);
      if (fork !== undefined && !fork.isDeleting) names.push(fork.creation.name);
    }
    return names;
  }

  async find(name: string, id: number): Promise<LocalStream> {
    const stream = this.#options.named(name);
    if (stream?.id === id && !stream.log.hasExpired) return stream;
    throw streamNotFound(name, `it was deleted or has expired (its id was ${id})`);
  }

  async begin(draft: NewDraft, requester?: Requester): Promise<number> {
    return (await this.#options.reserve(draft, requester)).id;
  }

  async end({ name, id, isComplete }: DraftEnding): Promise<boolean> {
    const { meta, quotas, remove } = this.#options;
    const draft = await this.find(name, id);
    if (!draft.log.isDraft) return false;
    const isFirst = !this.#ending.has(id);
    const lifetime = isComplete && quotas.boundsOf(name).lifetime(name, draft.settings);
    const change = isComplete
      ? ({ kind: "forkCompleted", id, ...(lifetime && { lifetime }) } as const)
      : ({ kind: "forkAbandoned", id } as const);
    this.#ending.add(id);
    try {
      await orDiskFull(meta.append(change), `Cannot create stream "${name}"`, { stream: name });
    } finally {
      this.#ending.delete(id);
    }
    // The other kind of end, or an expiry, may have been committed first.
    if (!isComplete && draft.log.isDraft) await remove(id);
    return isFirst && isComplete !== draft.log.isDraft;
  }
}
