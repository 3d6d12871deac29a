/**
 * The records that clients saw, and the losses that the operator's commands announced. Every record that a client saw
 * must be in its stream at the end, unless it was trimmed or is within such a loss.
 * @module
 */

export interface Entry {
  /** Unique in a run. */
  readonly value: string;
  readonly sentAtMs: number;
  /** Where acknowledgements and readers have placed it. */
  readonly offsets: Set<number>;
  firstSeenAtMs: number;
  /** An error has said that it was not stored. */
  isRejected: boolean;
  /** An announced loss covers it if it is at this offset or later. */
  mayBeLostFrom: number;
  /** Set if its loss was announced, although this would have kept it. */
  keptBy?: string;
}

export interface FinalStream {
  readonly start: number;
  readonly values: readonly string[];
  readonly branches: readonly number[];
}

const never = Number.POSITIVE_INFINITY;

/** The part of a value that identifies it. The rest is padding. */
export const valuePattern = /<\d+>/g;

export class Ledger {
  readonly streams = new Map<string, StreamLedger>();
  /** How often the catalogue was rebuilt or restored, which may undo any of its changes. */
  catalogueLosses = 0;
  /** The number of announced losses of any kind. */
  losses = 0;
  /** The access policy, or "" if no workload needs one. */
  policy = "";
  /** A repair has said that only administrators have access, until the policy is set again. */
  isPolicyLost = false;
  /** Whether a file was ever damaged. */
  hasDamage = false;
  /** When each complete backup began, by its name. */
  readonly backups = new Map<string, number>();
  /** The manual says to repeat lost changes of settings before retention is resumed. */
  readonly repeatSettings: (() => Promise<unknown>)[] = [];
  readonly nowMs: () => number;
  #values = 0;

  constructor(nowMs: () => number) {
    this.nowMs = nowMs;
  }

  track(name: string): StreamLedger {
    const stream = new StreamLedger(this, name);
    this.streams.set(name, stream);
    return stream;
  }

  newValue(): string {
    return `<${++this.#values}>`;
  }

  /** A command has announced that a stream may lose its records from an offset on. */
  announce(name: string, offset: number): void {
    this.losses++;
    this.streams.get(name)?.lose(() => offset);
  }

  /** A command has announced that the catalogue is lost, and with it the records for which `from` says so. */
  announceAll(from: (stream: string, entry: Entry) => number): void {
    this.losses++;
    this.catalogueLosses++;
    for (const stream of this.streams.values()) stream.lose((entry) => from(stream.name, entry));
  }
}

export class StreamLedger {
  readonly name: string;
  readonly entries = new Map<string, Entry>();
  losses = 0;
  /** The highest trim that was requested, and the highest that was acknowledged since the last loss. */
  trim = { requested: 0, acknowledged: 0 };
  /** Whether retention may have deleted a record. */
  mayExpire: (entry: Entry) => boolean = () => false;
  /** Whether the final check may append to the stream. */
  takesProbe = true;
  /** Set by the final check. */
  final: FinalStream = { start: 0, values: [], branches: [] };
  readonly #ledger: Ledger;

  constructor(ledger: Ledger, name: string) {
    this.#ledger = ledger;
    this.name = name;
  }

  send(value = this.#ledger.newValue()): Entry {
    const sentAtMs = this.#ledger.nowMs();
    const offsets = new Set<number>();
    const entry = { value, sentAtMs, offsets, firstSeenAtMs: never, isRejected: false, mayBeLostFrom: never };
    this.entries.set(value, entry);
    return entry;
  }

  /** Notes an acknowledgement, or a record that a reader got. Returns the value without its padding. */
  saw(offset: number, padded: string): string {
    const entry = this.#entryOf(padded);
    entry.offsets.add(offset);
    entry.firstSeenAtMs = Math.min(entry.firstSeenAtMs, this.#ledger.nowMs());
    return entry.value;
  }

  lose(from: (entry: Entry) => number): void {
    this.losses++;
    this.trim.acknowledged = 0;
    for (const entry of this.entries.values()) entry.mayBeLostFrom = Math.min(entry.mayBeLostFrom, from(entry));
  }

  /** The offset after the last promised record. */
  get promisedEnd(): number {
    return Math.max(0, ...[...this.promised()].map(({ offset }) => offset + 1));
  }

  /** The records that clients have seen, and that no announced loss covers. */
  *promised(): Generator<{ readonly entry: Entry; readonly offset: number }> {
    for (const entry of this.entries.values()) {
      for (const offset of entry.offsets) if (offset < entry.mayBeLostFrom) yield { entry, offset };
    }
  }

  check(final: FinalStream): void {
    const { start } = final;
    const values = final.values.map((padded) => this.#entryOf(padded).value);
    this.final = { ...final, values };
    const stored = new Set<string>();
    for (const value of values) {
      if (stored.has(value)) this.#fail(`a record is stored twice: ${value}`);
      stored.add(value);
      const { isRejected, mayBeLostFrom } = this.#entryOf(value);
      if (isRejected && mayBeLostFrom === never) this.#fail(`a record is stored although it was rejected: ${value}`);
    }
    if (start < this.trim.acknowledged) this.#fail(`trimmed records are back: it starts at ${start}`);
    for (const { entry, offset } of this.promised()) {
      const isDeleted = offset < start && (offset < this.trim.requested || this.mayExpire(entry));
      const found = values[offset - start];
      if (isDeleted || found === entry.value) continue;
      const instead = found ?? `nothing; the stream has offsets ${start} to ${start + values.length - 1}`;
      const where = `${entry.value} at offset ${offset}, now ${instead}`;
      if (entry.keptBy) this.#fail(`the advice loses a record that could be kept: ${where}. It was in ${entry.keptBy}`);
      this.#fail(`an acknowledged record is lost without notice: ${where}`);
    }
    if (this.#ledger.catalogueLosses === 0) this.#checkBranches();
  }

  /** A reader that rereads from the lowest branch must find every change. */
  #checkBranches(): void {
    const { start, values, branches } = this.final;
    const lowest = Math.min(...branches);
    for (const { value, offsets } of this.entries.values()) {
      const lost = [...offsets].find(
        (offset) => offset >= start && offset < lowest && values[offset - start] !== value,
      );
      if (lost !== undefined) this.#fail(`a lost record is below all branches: ${value} at offset ${lost}`);
    }
  }

  #entryOf(padded: string): Entry {
    const value = padded.slice(0, padded.indexOf(">") + 1);
    return this.entries.get(value) ?? this.#fail(`a record was never sent to the stream: ${padded.slice(0, 20)}`);
  }

  #fail(why: string): never {
    throw new Error(why.replace(":", `\n  in "${this.name}":`));
  }
}
