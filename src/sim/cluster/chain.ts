/**
 * All batches of one group that any node ever had, as chains of digests. A digest covers all batches before it. The
 * committed log is one of these chains.
 * @module
 */
import { must } from "../common/must.ts";

/** A batch, with the digest of the batch before it. */
interface Link {
  readonly index: number;
  readonly term: number;
  readonly before: string | undefined;
}

export class Chain {
  readonly #group: number;
  readonly #links = new Map<string, Link>();
  readonly #placed = new Map<string, string>();
  /** Digests of committed batches by index. */
  readonly #committed: (string | undefined)[] = [];
  /**
   * The highest commit index that any replica had in each term. The batches below that index were committed in that
   * term or earlier.
   */
  readonly #endsByTerm = new Map<number, number>();

  constructor(group: number) {
    this.#group = group;
  }

  /** Records that a replica has this batch. */
  link(link: Link, digest: string): void {
    const place = `${link.index}@${link.term}`;
    const known = this.#placed.get(place) ?? digest;
    must(known === digest, `invariant 2: two batches ${link.index} of term ${link.term} in group ${this.#group}`);
    this.#placed.set(place, digest);
    const linked = this.#links.get(digest);
    if (!linked || linked.before === undefined) this.#links.set(digest, link);
  }

  /** Forgets batches with a term above `term`. They existed only in a process that has ended. */
  forget(digests: readonly (string | undefined)[], term: number): void {
    for (const digest of digests) {
      const link = digest === undefined ? undefined : this.#links.get(digest);
      if (link !== undefined && link.term > term) this.#placed.delete(`${link.index}@${link.term}`);
    }
  }

  /**
   * Records that a replica in `term`, whose log has these `digests`, reports all batches below `commit` as committed.
   */
  committedTo(
    name: string,
    { term, commit }: { readonly term: number; readonly commit: number },
    digests: readonly (string | undefined)[],
  ): void {
    const committed = this.#committed;
    const last = digests[commit - 1];
    if (last === undefined) return;
    this.#endsByTerm.set(term, Math.max(this.#endsByTerm.get(term) ?? 0, commit));
    if (commit <= committed.length) {
      const known = committed[commit - 1];
      must(known === undefined || known === last, `invariant 3: ${name} committed a different batch at ${commit - 1}`);
      committed[commit - 1] = last;
      return;
    }
    let digest: string | undefined = last;
    for (let index = commit - 1; index >= 0 && digest !== undefined; index--) {
      const known = committed[index];
      if (known !== undefined) {
        must(known === digest, `invariant 3: ${name} committed ${commit - 1} on top of a different batch at ${index}`);
        break;
      }
      committed[index] = digest;
      digest = this.#links.get(digest)?.before;
    }
  }

  /** First index that is not known to be committed. */
  get committedEnd(): number {
    return this.#committed.length;
  }

  /** The first index that is not known to have been committed in an earlier term. */
  committedEndBefore(term: number): number {
    let end = 0;
    for (const [other, committed] of this.#endsByTerm) if (other < term) end = Math.max(end, committed);
    return end;
  }

  /** The digest of the committed batch at an index. */
  committedAt(index: number): string | undefined {
    return this.#committed[index];
  }
}
