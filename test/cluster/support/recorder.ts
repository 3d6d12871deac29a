/**
 * Records the operations of a running cluster's clients and their results, for the history checker. All clients run in
 * this process, so the order of events is known.
 * @module
 */
import type { RequestError } from "../../../src/client/common/errors.ts";
import type { Moment, Operation } from "../../../src/sim/history/history.ts";

export class Recorder {
  readonly operations: Operation[] = [];
  /** Why requests failed, except for conflicts with other clients. */
  readonly failures: RequestError[] = [];
  readonly #beginMs = performance.now();
  #order = 0;

  /** The current time, strictly later than all earlier results. */
  moment(): Moment {
    return { ms: Math.round(performance.now() - this.#beginMs), order: this.#order++ };
  }

  add(operation: Operation): void {
    this.operations.push(operation);
  }

  /** Describes how many operations of each kind had which outcome. */
  get summary(): string {
    const counts = new Map<string, number>();
    for (const { kind, outcome } of this.operations) {
      const name = `${kind} ${outcome.kind}`;
      counts.set(name, (counts.get(name) ?? 0) + 1);
    }
    return [...counts]
      .sort()
      .map(([name, count]) => `${name} ${count}`)
      .join(", ");
  }
}
