/**
 * A fork whose copy takes many small steps, so that a test can interrupt it.
 * @module
 */
import assert from "node:assert/strict";
import type { JsonRpcs } from "./fork-cases.ts";
import { until } from "./until.ts";

/** Each record is a batch of its own in the fork. */
const recordBytes = 4_000;

export class SlowFork {
  readonly values: readonly string[];
  readonly #rpcs: JsonRpcs;

  constructor(rpcs: JsonRpcs, recordCount: number) {
    this.#rpcs = rpcs;
    this.values = Array.from({ length: recordCount }, (_, at) => String(at).padEnd(recordBytes));
  }

  createSource(name = "source"): Promise<void> {
    return this.#rpcs.create(name, this.values);
  }

  request(name: string, source = "source"): object {
    return { name, source, settings: { batchMaxBytes: 4_096 } };
  }

  /** Begins a fork at one node. Resolves when that node has stored a share of the records, or the call has ended. */
  async begin(url: string, request: object, share: number) {
    const wantedBytes = (await storedBytesAt(url)) + share * this.values.length * recordBytes;
    let hasEnded = false;
    const answer = this.#rpcs
      .once("StreamService/ForkStream", request, url)
      .catch(() => undefined)
      .finally(() => {
        hasEnded = true;
      });
    await until(async () => hasEnded || (await storedBytesAt(url)) > wantedBytes);
    return { answer };
  }

  /** Whether the fork exists. If it does, it must be whole. */
  async exists(name: string): Promise<boolean> {
    const { code, message } = await this.#rpcs.get(name);
    if (code === "not_found") return false;
    assert.equal(message, undefined);
    assert.deepEqual(await this.#rpcs.values(name), this.values);
    return true;
  }
}

export async function storedBytesAt(url: string): Promise<number> {
  const metrics = await (await fetch(`${url}/metrics`)).text();
  return Number(/^tailrace_stored_bytes\S* (\S+)$/m.exec(metrics)?.[1]);
}
