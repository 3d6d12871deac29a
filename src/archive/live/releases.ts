/**
 * Tells the sweep which pieces a deleted log has had. Each replica writes a release before it forgets that. If none
 * succeeds, the pieces count as stranded.
 * @module
 */
import { settlesWithin } from "../../base/sleep.ts";
import { hex } from "../../base/units.ts";
import { type ArchiveList, endOf } from "../../model/archive-list.ts";
import type { Replica } from "../../replica/replica.ts";
import { ArchiveError } from "../archive-error.ts";
import { type Release, writeRelease } from "../stranded.ts";
import type { ArchiveContext } from "./context.ts";

/** A deletion waits this long for the store. */
const patienceMs = 1_000;
const failedMax = 100_000;

export class Releases {
  readonly #context: ArchiveContext;
  /** By stream id. */
  readonly #failed = new Map<number, Release>();

  constructor(context: ArchiveContext) {
    this.#context = context;
  }

  /** Never rejects. */
  async add(replica: Replica, list: ArchiveList): Promise<void> {
    const { clock, unlisted } = this.#context;
    const { index, digest } = endOf(list);
    const release = { index, digest: hex(digest), keys: [...(unlisted.get(replica) ?? [])] };
    await settlesWithin(clock, this.#write(replica.group, release), patienceMs);
  }

  /** Repeats the failed writes. Never rejects. */
  async retry(): Promise<void> {
    for (const [streamId, release] of this.#failed) if (!(await this.#write(streamId, release))) return;
  }

  async #write(streamId: number, release: Release): Promise<boolean> {
    const { store, ownership, broken } = this.#context;
    try {
      await ownership.check();
      await writeRelease(store, streamId, release);
      this.#failed.delete(streamId);
      return true;
    } catch (error) {
      if (!(error instanceof ArchiveError)) broken(error);
      if (this.#failed.size < failedMax) this.#failed.set(streamId, release);
      return false;
    }
  }
}
