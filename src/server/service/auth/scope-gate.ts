/**
 * Admits JWTs with a scope only once no older node can take part in the cluster. The first such token records the
 * feature `scopes`, unless the catalogue already rules older nodes out.
 * @module
 */
import type { Clock } from "../../../host/clock.ts";
import type { Features } from "../../../routing/first-use.ts";

/** Requests within this time share a rejection, because each attempt asks all nodes. */
const attemptAgainMs = 1_000;

type Gate = Pick<Features, "use" | "isGuaranteed">;

export class ScopeGate {
  readonly #clock: Clock;
  #features: () => Gate | undefined = () => undefined;
  #isOpen = false;
  #attempt: Promise<void> | undefined;
  #attemptAgainAtMs = Number.NEGATIVE_INFINITY;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** @param features Returns undefined while the node serves no streams, and can't tell which features are in use. */
  follow(features: () => Gate | undefined): void {
    this.#features = features;
  }

  /** Undefined if there is nothing to wait for. Rejects like `Features.use`. */
  pass(): Promise<void> | undefined {
    const features = this.#isOpen ? undefined : this.#features();
    if (features === undefined) return undefined;
    // Every version with rules for each user also has scopes.
    this.#isOpen = features.isGuaranteed("scopes") || features.isGuaranteed("user_rules");
    if (this.#isOpen) return undefined;
    if (this.#clock.monotonicMs() >= this.#attemptAgainAtMs) this.#attempt = this.#record(features);
    return this.#attempt;
  }

  async #record(features: Gate): Promise<void> {
    this.#attemptAgainAtMs = Number.POSITIVE_INFINITY;
    try {
      await features.use(["scopes"], "Cannot accept a token with a scope");
      this.#isOpen = true;
    } finally {
      this.#attemptAgainAtMs = this.#clock.monotonicMs() + attemptAgainMs;
    }
  }
}
