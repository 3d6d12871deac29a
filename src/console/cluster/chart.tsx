import "uplot/dist/uPlot.min.css";
import type { VNode } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import uPlot from "uplot";
import { useStore } from "../core/store.ts";
import { theme } from "../core/theme.ts";
import { Card } from "../ui/layout.tsx";
import { localTime } from "../ui/values.tsx";

export interface Line {
  readonly name: string;
  /** A variable of the theme. */
  readonly colour: `--${string}`;
  /** One for each time. Undefined breaks the line. */
  readonly values: readonly (number | undefined)[];
}

export interface ChartProps {
  readonly title: string;
  readonly timesMs: readonly number[];
  /** All but the first are dashed, so that colour isn't the only difference. */
  readonly lines: readonly Line[];
  readonly format: (value: number) => string;
}

const heightPx = 168;
/** The time axis spans at least this, so that the first points don't fill the chart. */
const spanMinS = 60;
/** The top of the axis while all values are zero. It gives whole numbers as ticks. */
const idleAxisMax = 10;

/** Lines over time. The legend has the latest values, or those under the pointer. */
export function Chart(props: ChartProps): VNode {
  const { title, timesMs, lines, format } = props;
  const box = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot | undefined>(undefined);
  const [pointedAt, setPointedAt] = useState<number | undefined>(undefined);
  const colours = useStore(theme);

  useLayoutEffect(() => {
    const element = box.current;
    if (element === null) return;
    const size = () => ({ width: element.clientWidth, height: heightPx });
    const created = new uPlot({ ...size(), ...optionsOf(props, setPointedAt) }, dataOf(props), element);
    const resizes = new ResizeObserver(() => created.setSize(size()));
    resizes.observe(element);
    plot.current = created;
    return () => {
      resizes.disconnect();
      created.destroy();
    };
  }, [colours]);
  useLayoutEffect(() => plot.current?.setData(dataOf(props)), [timesMs]);

  const pointedMs = pointedAt === undefined ? undefined : timesMs[pointedAt];
  const text = (value: number | undefined) => (value === undefined ? "–" : format(value));
  const legend = (
    <dl class="cluster-legend">
      {lines.map(({ name, colour, values }) => (
        <div key={name} style={{ "--colour": `var(${colour})` }}>
          <dt>{name}</dt>
          <dd>{text(values.at(pointedAt ?? -1))}</dd>
        </div>
      ))}
    </dl>
  );
  return (
    <Card title={title} actions={legend} isFlush>
      <div class="cluster-chart">
        <div ref={box} role="img" aria-label={summaryOf(props)} style={{ height: `${heightPx}px` }} />
        {pointedMs !== undefined && <time>{clockTime(pointedMs)}</time>}
      </div>
    </Card>
  );
}

function optionsOf({ lines, format }: ChartProps, onPoint: (at: number | undefined) => void) {
  const style = getComputedStyle(document.documentElement);
  const axis = {
    stroke: style.getPropertyValue("--muted"),
    font: `11px ${style.getPropertyValue("--sans")}`,
    gap: 8,
    ticks: { show: false },
    grid: { stroke: style.getPropertyValue("--line"), width: 1 },
  };
  return {
    padding: [12, 28, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false } },
    hooks: { setCursor: [({ cursor }) => onPoint(cursor.idx ?? undefined)] },
    scales: {
      // With one point, uPlot passes a range that it has widened by itself.
      x: { range: ({ data: [times] }) => timeRange(times[0] ?? 0, times[times.length - 1] ?? 0) },
      y: { range: (_plot, _min, max) => [0, 1.1 * (max || idleAxisMax)] },
    },
    axes: [
      { ...axis, size: 28, space: 80, grid: { show: false }, values: (_, all) => all.map((s) => clockTime(1000 * s)) },
      { ...axis, size: 72, space: 32, values: (_, all) => all.map((value) => format(value).replace(/\.0\b/, "")) },
    ],
    series: [
      {},
      ...lines.map(({ colour }, at) => {
        const stroke = style.getPropertyValue(colour);
        const look = at === 0 ? { fill: `${stroke}1f` } : { dash: [5, 3].map((px) => px * devicePixelRatio) };
        return { stroke, width: 1.75, points: { show: false, filter: isolatedPoints, fill: stroke }, ...look };
      }),
    ],
  } satisfies Partial<uPlot.Options>;
}

function timeRange(firstS: number, lastS: number): uPlot.Range.MinMax {
  return [Math.min(firstS, lastS - spanMinS), lastS];
}

/** A value without neighbours has no line, so it is drawn as a dot. */
function isolatedPoints({ data }: uPlot, line: number): number[] {
  const has = (at: number) => typeof data[line]?.[at] === "number";
  return Array.from(data[0], (_, at) => at).filter((at) => has(at) && !has(at - 1) && !has(at + 1));
}

function dataOf({ timesMs, lines }: ChartProps): uPlot.AlignedData {
  return [timesMs.map((ms) => ms / 1000), ...lines.map(({ values }) => values.map((value) => value ?? null))];
}

function summaryOf({ title, timesMs, lines, format }: ChartProps): string {
  const ranges = lines.map(({ name, values }) => {
    const known = values.filter((value) => value !== undefined);
    if (known.length === 0) return `${name}: no values.`;
    return `${name}: from ${format(Math.min(...known))} to ${format(Math.max(...known))}.`;
  });
  return `${title} since ${clockTime(timesMs[0] ?? Date.now())}. ${ranges.join(" ")}`;
}

/** `14:05:09`. */
function clockTime(ms: number): string {
  return localTime(new Date(ms)).slice(11, 19);
}
