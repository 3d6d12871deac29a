/**
 * Callers that a policy blocks: subjects, and single certificates by their serial number.
 * @module
 */
import { coversSubject } from "./policy.ts";
import { serialPrefix } from "./serial-number.ts";
import type { Subject } from "./subject.ts";

export class BlockedCallers {
  readonly #entries: ReadonlySet<string>;
  readonly #patterns: readonly string[];
  /** Caches the result for each subject, because a subject makes many requests. */
  readonly #known = new WeakMap<Subject, string | false>();

  /** @param entries As `parsePolicy()` returns them. */
  constructor(entries: readonly string[] = []) {
    this.#entries = new Set(entries);
    this.#patterns = entries.filter((entry) => entry.includes("*"));
  }

  /** The entry that blocks a subject. Undefined if none does. */
  entryFor(subject: Subject): string | undefined {
    if (this.#entries.size === 0) return undefined;
    const known = this.#known.get(subject) ?? this.#find(subject) ?? false;
    this.#known.set(subject, known);
    return known === false ? undefined : known;
  }

  /** @param serialNumber As `serialNumberOf()` returns it. */
  hasCertificate(serialNumber: string): boolean {
    return this.#entries.has(serialPrefix + serialNumber);
  }

  #find({ name, serialNumber, creator }: Subject): string | undefined {
    if (serialNumber !== undefined && this.hasCertificate(serialNumber)) return serialPrefix + serialNumber;
    const patterns = this.#entries.has(name) ? [name, ...this.#patterns] : this.#patterns;
    const entry = patterns.find((pattern) => coversSubject(pattern, name));
    // Blocking a stolen credential also blocks the access tokens that were created with it.
    return entry ?? (creator && this.#find(creator));
  }
}
