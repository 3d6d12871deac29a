import assert from "node:assert/strict";

/** Longer than the log delays any sync (`syncedFrameDelayMs`). */
const quietMs = 2_000;

/** The metrics of a node at one moment, or the difference between two moments. */
export class Metrics {
  readonly #values: ReadonlyMap<string, number>;

  private constructor(values: ReadonlyMap<string, number>) {
    this.#values = values;
  }

  static async of(url: string, headers: Record<string, string> = {}): Promise<Metrics> {
    const answer = await fetch(`${url}/metrics`, { headers });
    assert.equal(answer.status, 200);
    const lines = (await answer.text()).matchAll(/^([a-z_]+(?:\{[^}]*\})?) ([-+.\deE]+)$/gm);
    return new Metrics(new Map([...lines].map(([, name = "", value]) => [name, Number(value)])));
  }

  /**
   * The metrics of an idle node, once the background work after an append is done, such as recording flushed positions.
   */
  static async settled(url: string): Promise<Metrics> {
    let before = await Metrics.of(url);
    for (;;) {
      await new Promise((resolve) => setTimeout(resolve, quietMs));
      const now = await Metrics.of(url);
      if (now.allSyncs() === before.allSyncs()) return now;
      before = now;
    }
  }

  /** The difference from `before`. */
  since(before: Metrics): Metrics {
    const earlier = (name: string) => before.#values.get(name) ?? 0;
    return new Metrics(new Map([...this.#values].map(([name, value]) => [name, value - earlier(name)])));
  }

  get(name: string): number {
    const value = this.#values.get(name);
    assert.ok(value !== undefined, `/metrics has no ${name}`);
    return value;
  }

  /** The sum of a metric's series, or of those with a label such as `code="ok"`. */
  sum(name: string, label = ""): number {
    const series = [...this.#values].filter(([key]) => key.split("{")[0] === name && key.includes(label));
    return series.reduce((sum, [, value]) => sum + value, 0);
  }

  syncs(purpose: string): number {
    return this.get(`tailrace_log_syncs_total{purpose="${purpose}"}`);
  }

  allSyncs(): number {
    const names = [...this.#values.keys()].filter((name) => name.startsWith("tailrace_log_syncs_total{"));
    assert.ok(names.length > 0, "/metrics has no syncs");
    return names.reduce((sum, name) => sum + this.get(name), 0);
  }

  flushBytes(): number {
    return this.get("tailrace_log_flush_bytes_total");
  }

  /** Bytes of batches that went to segments without being journaled. */
  directBytes(): number {
    return this.get("tailrace_log_direct_bytes_total");
  }

  journalBytes(): number {
    return this.get("tailrace_journal_frame_bytes_total");
  }
}
