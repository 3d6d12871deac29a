import { Counter, Gauge, type Histogram, type Registry } from "prom-client";

/** Bucket bounds of all duration histograms, in seconds. */
export const secondsBuckets: readonly number[] = [
  0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30,
];

/** The series of a metric, each with its labels and its value. */
export type Series<Label extends string> = readonly (readonly [labels: Record<Label, string>, value: number])[];

/** Functions that register metrics whose values are read at each scrape. The hot path only updates a plain number. */
export function scrapedMetrics(registry: Registry) {
  const registers = [registry];

  function counter(name: string, help: string, value: () => number): void {
    counters(name, help, [], () => [[{}, value()]]);
  }

  function gauge(name: string, help: string, value: () => number): void {
    gauges(name, help, [], () => [[{}, value()]]);
  }

  /** A counter with labels. Each scrape reports exactly the series that `series` returns at that time. */
  function counters<Label extends string>(
    name: string,
    help: string,
    labelNames: Label[],
    series: () => Series<Label>,
  ) {
    new Counter({
      name,
      help,
      labelNames,
      registers,
      collect() {
        this.reset();
        for (const [labels, value] of series()) this.inc(labels, value);
      },
    });
  }

  /** Like `counters`, for a gauge. */
  function gauges<Label extends string>(
    name: string,
    help: string,
    labelNames: Label[],
    series: () => Series<Label> | Promise<Series<Label>>,
  ) {
    new Gauge({
      name,
      help,
      labelNames,
      registers,
      async collect() {
        const all = await series();
        this.reset();
        for (const [labels, value] of all) this.set(labels, value);
      },
    });
  }

  function histogram(name: string, help: string, values: Distribution): void {
    registerHistogram(name, help, [], () => samplesOf(name, {}, values));
  }

  /** @param values One distribution for each value of `label`. */
  function histograms(name: string, help: string, label: string, values: ReadonlyMap<string, Distribution>): void {
    registerHistogram(name, help, [label], () =>
      [...values].flatMap(([value, distribution]) => samplesOf(name, { [label]: value }, distribution)),
    );
  }

  function registerHistogram(name: string, help: string, labelNames: string[], samples: () => object[]): void {
    const about = { name, help, type: "histogram", aggregator: "sum" };
    const get = async () => ({ ...about, values: samples() });
    // prom-client's histogram can't be given bucket counts. This stand-in suffices: the registry only calls `get`.
    registry.registerMetric({ ...about, labelNames, get } as unknown as Histogram);
  }

  return { counter, counters, gauge, gauges, histogram, histograms };
}

/** The buckets of a histogram: one for each upper bound, and one for larger values. */
export class Distribution {
  readonly bounds: readonly number[];
  readonly counts: number[];
  sum = 0;

  constructor(bounds: readonly number[]) {
    this.bounds = bounds;
    this.counts = new Array<number>(bounds.length + 1).fill(0);
  }

  add(value: number): void {
    let at = 0;
    while (value > (this.bounds[at] ?? value)) at++;
    this.counts[at] = (this.counts[at] ?? 0) + 1;
    this.sum += value;
  }
}

function samplesOf(name: string, labels: Record<string, string>, { bounds, counts, sum }: Distribution) {
  let count = 0;
  const buckets = counts.map((more, i) => {
    count += more;
    return { metricName: `${name}_bucket`, labels: { le: bounds[i] ?? "+Inf", ...labels }, value: count };
  });
  return [
    ...buckets,
    { metricName: `${name}_sum`, labels, value: sum },
    { metricName: `${name}_count`, labels, value: count },
  ];
}
