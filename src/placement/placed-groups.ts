/**
 * The input of `rebalance.ts` for a catalogue of any size. A plan changes only the first few of the groups that are
 * alike, so it needs only those, and the number of the others. One pass then serves any number of plans.
 * @module
 */
import { firstOf, IdClasses } from "../base/id-classes.ts";
import type { Timers } from "../base/sleep.ts";
import { inSlices } from "../base/slices.ts";
import type { PlacedGroup } from "./rebalance.ts";

export class PlacedGroups {
  readonly #classes = new IdClasses<PlacedGroup>();
  readonly #groupOf: (id: number) => PlacedGroup | undefined;
  readonly #oldEnd: number;

  /**
   * @param groupOf Describes a stream as it is now. Undefined if plans must ignore it.
   * @param oldEnd The groups with lower ids are never taken to be like those with higher ones.
   */
  constructor(groupOf: (id: number) => PlacedGroup | undefined, oldEnd = 0) {
    this.#groupOf = groupOf;
    this.#oldEnd = oldEnd;
  }

  async read(clock: Timers, streams: Iterable<{ readonly id: number }>): Promise<void> {
    await inSlices(clock, streams, ({ id }) => this.#file(id));
  }

  /** The first `count` groups of each class, as they are now, in the order of their ids. */
  sample(count: number): PlacedGroup[] {
    for (const { ids } of [...this.#classes]) {
      let current = 0;
      for (const id of ids) {
        this.#file(id);
        if (ids.has(id) && ++current === count) break;
      }
    }
    const groups = [...this.#classes].flatMap(({ traits, ids }) =>
      firstOf(ids, count).map((id, at) => ({ ...traits, id, omitted: at === 0 ? Math.max(ids.size - count, 0) : 0 })),
    );
    return groups.sort((a, b) => a.id - b.id);
  }

  #file(id: number): void {
    const group = this.#groupOf(id);
    if (group === undefined) this.#classes.delete(id);
    else this.#classes.set(id, `${group.nodes.join()} ${group.factor} ${group.isUnplaced} ${id < this.#oldEnd}`, group);
  }
}
