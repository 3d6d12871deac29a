/**
 * Warns if the number of voters is even. The leader of `_meta` logs the warning once for each set of voters. Sets that
 * exist only briefly during a change are ignored. `tailrace cluster status` and `membership/` have similar warnings.
 * @module
 */
import type { Logger } from "pino";
import type { NodeId } from "../raft/types.ts";

/** A set of voters that lasts this long counts as permanent. A change takes a few seconds. */
const permanentAfterMs = 10_000;

export class EvenVotersWarning {
  readonly #logger: Logger;
  #seen: { readonly voters: string; readonly sinceMs: number; isLogged: boolean } | undefined;

  constructor(logger: Logger) {
    this.#logger = logger;
  }

  /** Checks the cluster's voters. @param nodes Undefined if this node doesn't lead `_meta`. */
  check(nodes: readonly NodeId[] | undefined, nowMs: number): void {
    if (nodes === undefined) {
      this.#seen = undefined;
      return;
    }
    const voters = [...new Set(nodes)].sort();
    const names = voters.join(", ");
    if (this.#seen?.voters !== names) this.#seen = { voters: names, sinceMs: nowMs, isLogged: false };
    if (voters.length % 2 === 1 || this.#seen.isLogged || nowMs < this.#seen.sinceMs + permanentAfterMs) return;
    this.#seen.isLogged = true;
    this.#logger.warn({ voters }, warning(voters.length, names));
  }
}

function warning(count: number, names: string): string {
  const add =
    'Add a voter: start another node with these nodes in --seeds. If it does not become a voter, run "tailrace cluster add NODE"';
  if (count === 2) return `The cluster has two voters, ${names}: if either goes down, nothing can be appended. ${add}`;
  const what = `The cluster has ${count} voters, ${names}: it survives no more failures than a cluster with ${count - 1}`;
  return `${what}. ${add}. Or remove a voter with "tailrace cluster remove"`;
}
