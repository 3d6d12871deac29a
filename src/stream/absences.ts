/**
 * The last time in which each node was down, as this node saw it.
 *
 * The catalogue records outages by placement. A stream that is moving depends on other voters, which only its replicas know.
 * @module
 */
export interface Absence {
  readonly startMicros: number;
  readonly endMicros: number;
}

/** A move continues as soon as its voters are back, so an absence that ended earlier can't have stopped it. */
const relevantMicros = 60e6;

export class Absences {
  readonly #byNode = new Map<string, Absence>();
  /** This node's own absence. Any other node may have been down in that time too. */
  #own: Absence | undefined;
  #lastMicros: number;

  /** @param lastMicros When this node was last active, or 0. */
  constructor(lastMicros: number) {
    this.#lastMicros = lastMicros;
  }

  /** @param isResumed Whether this node was absent since the last call. */
  observe(nowMicros: number, down: readonly string[], isResumed: boolean): void {
    const lastMicros = Math.min(this.#lastMicros || nowMicros, nowMicros);
    this.#lastMicros = nowMicros;
    if (isResumed) {
      const wasAbsent = this.#own?.endMicros === lastMicros;
      this.#own = { startMicros: wasAbsent ? (this.#own?.startMicros ?? 0) : lastMicros, endMicros: nowMicros };
    }
    for (const node of down) {
      const known = this.#byNode.get(node);
      const startMicros = known?.endMicros === lastMicros ? known.startMicros : lastMicros;
      this.#byNode.set(node, { startMicros, endMicros: nowMicros });
    }
  }

  /** A time that includes the recent one in which these voters had no majority. Undefined if there was none. */
  withoutMajority(voters: readonly string[]): Absence | undefined {
    const isRecent = (absence?: Absence): absence is Absence =>
      absence !== undefined && absence.endMicros > this.#lastMicros - relevantMicros;
    const absences = voters.map((node) => [this.#byNode.get(node), this.#own].filter(isRecent));
    const starts = absences.map((all) => Math.min(...all.map(({ startMicros }) => startMicros))).sort((a, b) => a - b);
    const ends = absences.map((all) => Math.max(...all.map(({ endMicros }) => endMicros))).sort((a, b) => b - a);
    const deciding = Math.ceil(voters.length / 2) - 1;
    const [startMicros = 0, endMicros = 0] = [starts[deciding], ends[deciding]];
    return startMicros < endMicros ? { startMicros, endMicros } : undefined;
  }
}
