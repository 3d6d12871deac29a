import type { VNode } from "preact";
import { formatBytes, formatCount, formatRate } from "../../base/units.ts";
import { Chart, type Line } from "./chart.tsx";
import { type Measure, measured, type Point } from "./history.ts";

export interface RateChartsProps {
  readonly points: readonly Point[];
  /** Absent: all nodes together. */
  readonly node?: string;
}

export function RateCharts({ points, node }: RateChartsProps): VNode {
  const timesMs = points.map(({ atMs }) => atMs);
  const line = (name: string, colour: Line["colour"], measure: Measure): Line => {
    return { name, colour, values: points.map((point) => measured(point, measure, node)) };
  };
  return (
    <div class="cluster-pairs">
      <Chart
        title="Records a second"
        timesMs={timesMs}
        lines={[line("In", "--accent", "appendedRecordsPerS"), line("Out", "--violet", "readRecordsPerS")]}
        format={formatRate}
      />
      <Chart
        title="Bytes a second"
        timesMs={timesMs}
        lines={[line("In", "--accent", "appendedBytesPerS"), line("Out", "--violet", "readBytesPerS")]}
        format={(bytes) => formatBytes(Math.round(bytes * 10) / 10)}
      />
      <Chart
        title="Append latency"
        timesMs={timesMs}
        lines={[line("Mean", "--info", "meanAppendMs")]}
        format={formatMs}
      />
      <Chart
        title="Failed calls a second"
        timesMs={timesMs}
        lines={[line("Failed", "--bad", "failedCallsPerS")]}
        format={formatRate}
      />
    </div>
  );
}

export function formatMs(ms: number): string {
  return `${ms < 10 ? Number(ms.toFixed(ms < 1 ? 2 : 1)) : formatCount(Math.round(ms))} ms`;
}
