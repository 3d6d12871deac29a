/**
 * An object store in virtual time. It fails, delays, forgets, answers late, and corrupts what it returns.
 * @module
 */

import { ArchiveError } from "../../archive/archive-error.ts";
import { joinPages, type Listed, type Store } from "../../archive/store.ts";
import type { Clock } from "../../host/clock.ts";
import type { SimRandom } from "../common/random.ts";
import type { Timeline } from "../common/timeline.ts";
import type { Tally } from "./disk.ts";

/** Likelihoods for each request. */
export interface StoreFaults {
  /** The request fails, and has no effect. */
  readonly fails: number;
  /** The request fails, but takes effect, possibly much later. */
  readonly lands: number;
  /** A PUT is acknowledged, but has no effect. */
  readonly forgets: number;
  /** A GET or HEAD doesn't find an object that exists, or a listing omits it. */
  readonly hides: number;
  /** A GET returns a wrong bit. */
  readonly flips: number;
  readonly delayMaxMs: number;
}

export const noStoreFaults: StoreFaults = { fails: 0, lands: 0, forgets: 0, hides: 0, flips: 0, delayMaxMs: 2 };

export const storeEvents = {
  failed: "a request to the store failed",
  landed: "a failed request to the store took effect",
  forgotten: "the store forgot an object",
  hidden: "the store hid an object",
  flipped: "the store returned a wrong bit",
} as const;

export interface StoreRequest {
  readonly method: "GET" | "HEAD" | "PUT" | "DELETE" | "LIST";
  readonly key: string;
}

const landsMaxMs = 10_000;
/** Like a real store, it gives up on a request after a while. */
const hangMaxMs = 30_000;
const pageObjects = 7;

export class SimStore {
  readonly objects = new Map<string, { readonly bytes: Uint8Array; readonly modifiedMs: number }>();
  readonly requests: StoreRequest[] = [];
  faults = noStoreFaults;
  /** Decides the outcome of a request instead of `faults`, unless it returns undefined. */
  steer: (request: StoreRequest) => "fails" | "lands" | "forgets" | "hangs" | undefined = () => undefined;
  /** Called before an object is removed. */
  onRemove: (key: string, bytes: Uint8Array) => void = () => {};
  readonly #world: { readonly timeline: Timeline; readonly tally: Tally };
  readonly #random: SimRandom;

  constructor(world: { readonly timeline: Timeline; readonly tally: Tally }, random: SimRandom) {
    this.#world = world;
    this.#random = random;
  }

  /** The store as one process sees it. A request that is on its way takes effect even if the process ends. */
  clientOf(clock: Clock): Store {
    const call = <T>(method: StoreRequest["method"], key: string, effect: () => T) =>
      this.#call(clock, { method, key }, effect);
    const listing = (folder: string) => this.#listing(folder);
    async function* scan(folder: string): AsyncGenerator<readonly Listed[]> {
      for (let after = ""; ;) {
        const page = await call("LIST", folder, () => listing(folder).filter(({ key }) => key > after));
        yield page.slice(0, pageObjects);
        const last = page[pageObjects - 1];
        if (last === undefined) return;
        after = last.key;
      }
    }
    return {
      name: "the store",
      scan,
      list: (folder) => joinPages(scan(folder)),
      get: (key) => call("GET", key, () => this.#served(this.#found(key))),
      sizeOf: (key) => call("HEAD", key, () => this.#found(key)?.length),
      put: (key, bytes) =>
        call(
          "PUT",
          key,
          () => void this.objects.set(key, { bytes: bytes.slice(), modifiedMs: clock.nowMicros() / 1000 }),
        ),
      remove: (key) =>
        call("DELETE", key, () => {
          const object = this.objects.get(key);
          if (object !== undefined) this.onRemove(key, object.bytes);
          this.objects.delete(key);
        }),
    };
  }

  #call<T>(clock: Clock, request: StoreRequest, effect: () => T): Promise<T> {
    const { timeline } = this.#world;
    const delay = () => this.#random.skewed(1, Math.max(this.faults.delayMaxMs, 2));
    this.requests.push(request);
    const outcome = this.steer(request) ?? this.#drawOutcome(request);
    return new Promise((resolve, reject) => {
      const fail = () =>
        reject(new ArchiveError({ why: `Cannot reach the store for ${request.method} ${request.key}` }));
      if (outcome === "lands") timeline.after(this.#random.skewed(1, landsMaxMs), effect);
      if (outcome === "forgets") clock.after(delay(), () => resolve(undefined as T));
      else if (outcome !== undefined) clock.after(outcome === "hangs" ? hangMaxMs : delay(), fail);
      else {
        timeline.after(delay(), () => {
          const result = effect();
          clock.after(delay(), () => resolve(result));
        });
      }
    });
  }

  #drawOutcome({ method }: StoreRequest): "fails" | "lands" | "forgets" | undefined {
    if (this.#happens("fails", storeEvents.failed)) return "fails";
    if ((method === "PUT" || method === "DELETE") && this.#happens("lands", storeEvents.landed)) return "lands";
    return method === "PUT" && this.#happens("forgets", storeEvents.forgotten) ? "forgets" : undefined;
  }

  #found(key: string): Uint8Array | undefined {
    const bytes = this.objects.get(key)?.bytes;
    return bytes && !this.#happens("hides", storeEvents.hidden) ? bytes : undefined;
  }

  #served(bytes: Uint8Array | undefined): Uint8Array | undefined {
    const copy = bytes?.slice();
    if (copy === undefined || !this.#happens("flips", storeEvents.flipped)) return copy;
    const at = this.#random.between(0, copy.length - 1);
    copy[at] = (copy[at] ?? 0) ^ (1 << this.#random.between(0, 7));
    return copy;
  }

  #listing(folder: string): Listed[] {
    return [...this.objects]
      .filter(([key]) => key.startsWith(folder) && this.#found(key))
      .map(([key, { bytes, modifiedMs }]) => ({ key, bytes: bytes.length, modifiedMs }))
      .sort((a, b) => (a.key < b.key ? -1 : 1));
  }

  #happens(fault: Exclude<keyof StoreFaults, "delayMaxMs">, event: string): boolean {
    const happens = this.faults[fault] > 0 && this.#random.chance(this.faults[fault]);
    const { tally } = this.#world;
    if (happens) tally.set(event, (tally.get(event) ?? 0) + 1);
    return happens;
  }
}
