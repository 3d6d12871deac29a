import assert from "node:assert/strict";
import { test } from "node:test";
import { Histogram, Registry } from "prom-client";
import { Distribution, scrapedMetrics } from "./scraped-metrics.ts";

test("a scraped histogram has the same output as prom-client's", async () => {
  const [name, help, buckets] = ["call_seconds", "Time of a call", [0.0005, 0.25, 1, 30]] as const;
  const [scraped, library] = [new Registry(), new Registry()];
  const distributions = new Map<string, Distribution>();
  scrapedMetrics(scraped).histograms(name, help, "rpc", distributions);
  const histogram = new Histogram({ name, help, labelNames: ["rpc"], buckets: [...buckets], registers: [library] });
  assert.equal(await scraped.metrics(), await library.metrics());

  for (const rpc of ["Read", 'a "quoted" one', "Append"]) {
    const distribution = new Distribution(buckets);
    distributions.set(rpc, distribution);
    for (const seconds of [0, 0.0005, 0.1, 0.2, 0.25, 0.250001, 30, 31, 1e9]) {
      distribution.add(seconds);
      histogram.observe({ rpc }, seconds);
    }
  }
  assert.equal(await scraped.metrics(), await library.metrics());
});
