/**
 * Keeps a new node unready until it votes in the cluster, and the catalogue says which streams it must hold. Before
 * that, it has nothing to catch up with, although the cluster can't spare another node yet.
 * @module
 */

import type { Logger } from "pino";
import type { CatalogueView } from "../../catalogue/catalogue.ts";
import type { Clock } from "../../host/clock.ts";
import type { NodeId } from "../../raft/types.ts";

export interface NewcomerOptions {
  readonly node: NodeId;
  /** Whether the node started without a catalogue of its own. */
  readonly isNew: boolean;
  /** The node's vote in the cluster. It is `none` for a spare node, a removed node and an observer. */
  readonly vote: () => "held" | "expected" | "none";
  readonly catalogue: () => Pick<CatalogueView, "end" | "size" | "placement">;
  /** Asks the cluster's leader for its `MetaLeader.placedEnd`. Never rejects. */
  readonly askPlacedEnd: () => Promise<number | undefined>;
  readonly clock: Clock;
  readonly logger: Logger;
}

/** A vote takes seconds, but may never come from an older leader, which knows only its own `--voters-wanted`. */
const voteMaxMs = 60_000;
/** The leader may have to ask thousands of streams for their replication factors. */
const placementsMaxMs = 600_000;
/** The leader places about a thousand streams a second. */
const placementMaxMs = 5;

export class Newcomer {
  readonly #options: NewcomerOptions;
  #needsPlacements: boolean;
  #sinceMs: number | undefined;
  #placedEnd: number | undefined;
  #isAsking = false;
  #isDone = false;

  constructor(options: NewcomerOptions) {
    this.#options = options;
    this.#needsPlacements = options.isNew;
  }

  /** Returns why the node must still wait, if it must. Call it only once the node has caught up with the catalogue. */
  check(): string | undefined {
    if (this.#isDone) return undefined;
    const { clock, logger } = this.#options;
    this.#sinceMs ??= clock.monotonicMs();
    const wait = this.#wait();
    if (wait && clock.monotonicMs() < this.#sinceMs + wait.maxMs) return `the node is waiting ${wait.what}`;
    if (wait) {
      const todo = 'Run "tailrace cluster status" before you stop another node';
      logger.warn(`The node has waited ${wait.maxMs / 1000} s ${wait.what}, and waits no longer. ${todo}`);
    }
    this.#isDone = true;
    return undefined;
  }

  #wait(): { readonly what: string; readonly maxMs: number } | undefined {
    const vote = this.#options.vote();
    if (vote === "expected") {
      this.#needsPlacements = true;
      return { what: "to become a voter", maxMs: voteMaxMs };
    }
    if (vote === "none" || !this.#needsPlacements || this.#hasPlacements()) return undefined;
    if (this.#placedEnd === undefined && !this.#isAsking) void this.#ask();
    const maxMs = Math.max(placementsMaxMs, placementMaxMs * this.#options.catalogue().size);
    return { what: "for its share of the streams", maxMs };
  }

  #hasPlacements(): boolean {
    const { node, catalogue } = this.#options;
    if (this.#placedEnd !== undefined) return catalogue().end >= this.#placedEnd;
    const { size, placement } = catalogue();
    return (placement.loads.get(node)?.replicas ?? 0) === size;
  }

  async #ask(): Promise<void> {
    this.#isAsking = true;
    this.#placedEnd = await this.#options.askPlacedEnd();
    this.#isAsking = false;
  }
}
