/** One change that an uncommitted batch made. */
interface Change {
  readonly index: number;
  readonly undo: () => void;
  readonly commit: (() => void) | undefined;
}

/** The changes that uncommitted batches made, in log order, and how to undo each one if its batch is truncated. */
export class UndoList {
  /** Undefined while there are none, as in every idle stream. */
  #changes: Change[] | undefined;

  get isEmpty(): boolean {
    return (this.#changes?.length ?? 0) === 0;
  }

  /**
   * Records a change that the batch at `index` made.
   * @param commit Called when the batch is committed.
   */
  add(index: number, undo: () => void, commit?: () => void): void {
    this.#changes ??= [];
    // Keep the list in log order: when the state is loaded, a producer's batch may be read after control batches that
    // follow it in the log.
    let at = this.#changes.length;
    while ((this.#changes[at - 1]?.index ?? -1) > index) at -= 1;
    this.#changes.splice(at, 0, { index, undo, commit });
  }

  /** Undoes the changes of the batches from `index` on, newest first. */
  truncate(index: number): void {
    for (let last = this.#changes?.at(-1); last && last.index >= index; last = this.#changes?.at(-1)) {
      this.#changes?.pop();
      last.undo();
    }
  }

  /** Everything below `index` is committed, and can't be undone any more. */
  commit(index: number): void {
    const changes = this.#changes;
    if (changes === undefined) return;
    let count = 0;
    for (let next = changes[count]; next && next.index < index; next = changes[count]) {
      next.commit?.();
      count += 1;
    }
    if (count === changes.length) this.#changes = undefined;
    else changes.splice(0, count);
  }

  /** Forgets all changes without undoing them. */
  clear(): void {
    this.#changes = undefined;
  }
}
