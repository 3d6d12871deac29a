/**
 * Uses `packed_streams` for the streams that an older release has created under a raised `--streams-max`. Once that flag
 * is gone, a new journal can hold so many logs only if they are packed, and no further creation may come to use the
 * feature.
 * @module
 */
import { every } from "../base/every.ts";
import type { CatalogueView } from "../catalogue/catalogue.ts";
import type { Clock, Timer } from "../host/clock.ts";
import type { UseFeature } from "../wire/features.ts";

export interface PackingGateOptions {
  readonly streams: { readonly catalogue: Pick<CatalogueView, "uses">; readonly count: number };
  readonly streamsMax: number;
  /** The streams that this node's journal is sized for. */
  readonly formerStreamsMax: number;
  readonly clock: Clock;
  readonly useFeature: UseFeature;
  readonly failed: (error: unknown) => void;
}

/** The gate rejects the feature while a node is down or older. */
const retryMs = 5_000;

export class PackingGate {
  readonly #options: PackingGateOptions;
  #timer: Timer | undefined;

  constructor(options: PackingGateOptions) {
    this.#options = options;
  }

  /** Call this at the start, and after each change of the catalogue. */
  check(): void {
    if (this.#isNeeded) this.#timer ??= every(this.#options.clock, retryMs, () => this.#use());
    else this.stop();
  }

  stop(): void {
    this.#timer?.cancel();
    this.#timer = undefined;
  }

  get #isNeeded(): boolean {
    const { streams, streamsMax, formerStreamsMax } = this.#options;
    // An older release accepts a limit that was lowered below the number of streams, so a downgrade stays possible.
    return (
      streamsMax > formerStreamsMax && !streams.catalogue.uses("packed_streams") && streams.count > formerStreamsMax
    );
  }

  async #use(): Promise<void> {
    const { useFeature, failed } = this.#options;
    try {
      for (const feature of ["many_streams", "packed_streams"] as const)
        await useFeature(feature, "Cannot pack the logs");
    } catch (error) {
      failed(error);
    }
  }
}
