/**
 * Rejects a request that the network has held back while its subject changed, such as a creation that arrives after
 * its stream was created by a repeat, and deleted again.
 * - A stamp is a reading of this process's count of changes. A leader hands it out with each rejection, and the sender
 *   keeps it for later calls. So a request was sent after its stamp was read.
 * - A request is rejected if its subject has changed since that reading. A call that is still open then tries again with
 *   the new stamp. For a call that has ended, nobody does.
 * - Nothing is stored. The stamps of other processes are rejected, and so are those from before this node's term as the
 *   leader, because it doesn't know what other leaders have changed.
 * - A request without a stamp is always accepted.
 * @module
 */
import { createHash } from "node:crypto";
import type { Clock } from "../host/clock.ts";
import { TailraceError } from "../model/errors.ts";

/** Subjects share this many slots. A collision costs a call one more try. */
const slots = 1 << 16;

/** A stream on its leader. */
interface Led {
  readonly leadingTerm: number | undefined;
}

export class Stamps {
  /** Begins each stamp. It is derived from the start time, by both clocks. */
  readonly #process: string;
  /** Keeps callers from choosing names that collide with those of others. */
  readonly #seed: number;
  #count = 0;
  /** The count at the last change of any subject in each slot. */
  readonly #changedAt = new Float64Array(slots);
  /** The count at the first check in each log's current term. */
  readonly #terms = new WeakMap<Led, { readonly term: number | undefined; readonly beganAt: number }>();

  constructor(clock: Pick<Clock, "nowMicros" | "monotonicMs">) {
    this.#seed = Math.floor(clock.monotonicMs() * 1e6);
    const times = [clock.nowMicros(), this.#seed].join();
    this.#process = `${createHash("sha256").update(times).digest("hex").slice(0, 12)}.`;
  }

  /** @param subject A stream's name stands for its creation and its deletion. Other subjects contain a space. */
  changed(subject: string): void {
    this.#changedAt[this.#slotOf(subject)] = ++this.#count;
  }

  /**
   * Call it on the leader of `log`, with no wait before the change is queued.
   * @throws {TailraceError} `stale_stamp`
   */
  check(stamp: string | undefined, log: Led, ...subjects: readonly string[]): void {
    if (stamp === undefined) return;
    let known = this.#terms.get(log);
    if (known === undefined || known.term !== log.leadingTerm) {
      known = { term: log.leadingTerm, beganAt: ++this.#count };
      this.#terms.set(log, known);
    }
    const count = stamp.startsWith(this.#process) ? Number(stamp.slice(this.#process.length)) : 0;
    const isUnchanged = (subject: string) => (this.#changedAt[this.#slotOf(subject)] ?? 0) <= count;
    // rule late-stamp-is-rejected
    if (count >= known.beganAt && count <= this.#count && subjects.every(isUnchanged)) return;
    const words = {
      what: "Cannot make the change",
      why: "the request's stamp is older than the last change of its subject, or is from another leader",
      todo: "If the change is still wanted, send the request again with the stamp in this error",
    };
    throw new TailraceError("stale_stamp", words, { stamp: `${this.#process}${this.#count}`, fate: "nothing_written" });
  }

  /** Checks the stamp of a request that changes the first of `subjects`, and counts that change. */
  replace(stamp: string | undefined, log: Led, ...subjects: readonly [string, ...string[]]): void {
    this.check(stamp, log, ...subjects);
    this.changed(subjects[0]);
  }

  /** FNV-1a. */
  #slotOf(subject: string): number {
    let hash = this.#seed | 0;
    for (let at = 0; at < subject.length; at++) hash = Math.imul(hash ^ subject.charCodeAt(at), 0x01000193);
    return (hash ^ (hash >>> 16)) & (slots - 1);
  }
}
