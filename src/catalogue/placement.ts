/**
 * Totals over all entries, kept up to date so that the reconciler never has to scan them.
 * @module
 */
import { IdRows } from "../base/id-rows.ts";
import type { StoredStream } from "../wire/catalogue.ts";
import { placementText } from "../wire/compact-streams.ts";
import { IdMap } from "./id-collections.ts";

export type PlacementView = Readonly<Omit<PlacementIndex, "count" | "mark" | "unmark">>;

export class PlacementIndex {
  /** The replicas and preferred leaders of each node. A node without replicas has no entry. */
  readonly loads = new Map<string, { replicas: number; leaders: number }>();
  /** The placements that are in use, and how many streams have each. */
  readonly sets = new Map<string, { readonly nodes: readonly string[]; streams: number }>();
  /** The ids of the streams whose deletion has started. */
  readonly deleting = new IdRows();
  readonly #marks = new IdRows("version");
  /**
   * The streams whose replication factor must be polled, by id. The value changes whenever a change of the factor is
   * announced.
   */
  readonly marks: ReadonlyMap<number, number> = new IdMap(this.#marks, (id) => this.#marks.get(id, "version"));
  /** Increases whenever `marks` changes. */
  marksVersion = 0;
  /** Increases whenever a stream is created, placed or deleted. */
  version = 0;
  /** Increases whenever an existing stream gets other nodes, or another sole voter. */
  movesVersion = 0;

  /** Adds a stream to the totals, or takes it out. */
  count(stream: StoredStream, sign: 1 | -1): void {
    if (stream.isDeleting && sign === 1) this.deleting.add(stream.id);
    else if (stream.isDeleting) this.deleting.delete(stream.id);
    const text = placementText(stream.nodes);
    const set = this.sets.get(text) ?? { nodes: stream.nodes, streams: 0 };
    set.streams += sign;
    if (set.streams === 0) this.sets.delete(text);
    else if (set.streams === 1) this.sets.set(text, set);
    for (const node of stream.nodes) {
      const load = this.loads.get(node) ?? { replicas: 0, leaders: 0 };
      load.replicas += sign;
      if (node === stream.nodes[0]) load.leaders += sign;
      if (load.replicas === 0) this.loads.delete(node);
      else if (load.replicas === 1) this.loads.set(node, load);
    }
  }

  mark(id: number): void {
    this.#marks.set(id, "version", ++this.marksVersion);
  }

  unmark(id: number): void {
    if (this.#marks.delete(id)) this.marksVersion += 1;
  }
}
