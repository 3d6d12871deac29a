/**
 * Scrapes real nodes, and has promtool evaluate the shipped rules on these series.
 *
 * Each scrape stands for a minute, so the rules keep their durations. A change that takes seconds, such as a restart,
 * must therefore appear in at most one scrape, as it would in Prometheus. Wait until the change is over before calling
 * `hold`.
 * @module
 */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import * as fs from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { getSecurely } from "../../support/certificates.ts";
import type { ClusterNode } from "../../support/cluster-node.ts";
import { rulesFile } from "./prometheus.ts";

/** Longer than the longest `for` of any rule plus the window of its expression. */
export const holdMinutes = 40;
/** Pause between two scrapes in `hold`, so that nodes exchange heartbeats in between. */
const pauseMs = 100;
const electionMaxMs = 15_000;
const usedNames = new Set(fs.readFileSync(rulesFile, "utf8").match(/\b(tailrace|process)_\w+/g));

type Target = Pick<ClusterNode, "id" | "url" | "tls">;

export class Recording {
  /** The targets of Prometheus. A test may change them, as service discovery would. */
  targets: readonly Target[];
  readonly #startSeconds = Math.floor(Date.now() / 1000);
  /** Values by series, for each minute. */
  readonly #scrapes: Map<string, number>[] = [];

  constructor(nodes: readonly ClusterNode[]) {
    this.targets = nodes;
  }

  /** The minute of the next scrape. */
  get minute(): number {
    return this.#scrapes.length;
  }

  async scrape(): Promise<void> {
    const before = this.#scrapes.at(-1);
    const values = await this.#read();
    this.#scrapes.push(values);
    if (!lacksLeader(values) || (before !== undefined && lacksLeader(before))) return;
    // A busy machine can cause an election at any time. Wait it out, as it would be over before Prometheus's next
    // scrape.
    const endMs = performance.now() + electionMaxMs;
    while (performance.now() < endMs && lacksLeader(await this.#read())) await pause();
  }

  async #read(): Promise<Map<string, number>> {
    const values = new Map<string, number>();
    const scrapeOne = async (node: Target) => {
      const target = `job="tailrace",instance="${node.id}"`;
      const text = await metricsOf(node).catch(() => undefined);
      values.set(`up{${target}}`, Number(text !== undefined));
      for (const [, name = "", labels, value] of (text ?? "").matchAll(/^(\w+)(?:\{(.*)\})? (\S+)$/gm)) {
        if (!usedNames.has(name)) continue;
        // The clock of promtool begins at 0.
        const shift = name.endsWith("_timestamp_seconds") ? this.#startSeconds : 0;
        values.set(`${name}{${target}${labels ? `,${labels}` : ""}}`, Number(value) - shift);
      }
    };
    await Promise.all(this.targets.map(scrapeOne));
    return values;
  }

  /** Scrapes for this many minutes. @param each Runs in each minute. */
  async hold(minutes = holdMinutes, each?: () => Promise<unknown>): Promise<void> {
    for (let i = 0; i < minutes; i++) {
      await Promise.all([each?.(), pause()]);
      await this.scrape();
    }
  }

  /** The sum over all series of a metric in the last scrape. */
  sumOf(metric: string): number {
    const values = [...(this.#scrapes.at(-1) ?? [])].filter(([series]) => series.startsWith(`${metric}{`));
    return values.reduce((sum, [, value]) => sum + value, 0);
  }

  /**
   * Records the last scrape again for this many minutes, as if a passing state had lasted.
   * @param aging A metric that counts the seconds of that state. It grows, unless it is 0.
   */
  repeat(minutes: number, aging?: string): void {
    for (let i = 0; i < minutes; i++) {
      const next = new Map(this.#scrapes.at(-1) ?? assert.fail("nothing was scraped"));
      for (const [series, value] of next) if (value > 0 && series.startsWith(`${aging}{`)) next.set(series, value + 60);
      this.#scrapes.push(next);
    }
  }

  /** The minute in which each alert first fired, keyed by alert name and node, such as `TailraceNodeDown c`. */
  alerts(): Map<string, number> {
    const last = this.minute - 1;
    const expr = `min by (alertname, instance, node) (min_over_time(timestamp(ALERTS{alertstate="firing"})[${last + 1}m:1m]))`;
    const names = new Set(this.#scrapes.flatMap((values) => [...values.keys()]));
    const series = [...names].map((name) => ({ series: name, values: this.#valuesOf(name) }));
    const test = { interval: "1m", input_series: series, promql_expr_test: [{ expr, eval_time: `${last}m` }] };
    const { status, output } = testRules({ rule_files: [rulesFile], evaluation_interval: "1m", tests: [test] });
    if (status === 0) return new Map();
    // promtool prints a result only if it differs from the expected one, so the test expects nothing.
    const [, got] = /\bgot: ?(.*)/s.exec(output) ?? assert.fail(output);
    const alerts = [...(got ?? "").matchAll(/\{(.*?)\} ([\d.E+]+)/g)].map(([, labels = "", seconds]) => {
      const name = [...labels.matchAll(/"(.*?)"/g)].map(([, value]) => value).join(" ");
      return [name, Number(seconds) / 60] as const;
    });
    assert.ok(alerts.length > 0, output);
    return new Map(alerts.sort());
  }

  #valuesOf(series: string): string {
    const values = this.#scrapes.map(
      (scrape, at) => scrape.get(series) ?? (this.#scrapes[at - 1]?.has(series) ? "stale" : "_"),
    );
    return values.join(" ");
  }
}

/** @throws {Error} if the node doesn't return its metrics. */
export async function metricsOf({ url, tls: { ca } }: Target): Promise<string> {
  const page = `${url}/metrics`;
  const answer = ca === undefined ? await fetch(page) : await getSecurely(page, { ca });
  const text = answer instanceof Response ? await answer.text() : answer.body;
  assert.equal(answer.status, 200, text);
  return text;
}

function lacksLeader(values: ReadonlyMap<string, number>): boolean {
  return [...values].some(([series, value]) => series.startsWith("tailrace_groups_leaderless") && value > 0);
}

function pause(): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, pauseMs));
}

function testRules(tests: object): { status: number | null; output: string } {
  const folder = fs.mkdtempSync(path.join(os.tmpdir(), "tailrace-alerts-"));
  try {
    // JSON is YAML, too.
    fs.writeFileSync(path.join(folder, "tests.yaml"), JSON.stringify(tests));
    const options = { cwd: folder, encoding: "utf8" } as const;
    const { status, stdout, stderr } = spawnSync("promtool", ["test", "rules", "tests.yaml"], options);
    return { status, output: `${stdout}${stderr}` };
  } finally {
    fs.rmSync(folder, { recursive: true, force: true });
  }
}
