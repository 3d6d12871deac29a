/**
 * The headline figures as a bar chart in SVG. Each kind of work has its own scale, which begins at 0.
 * @module
 */
import { formatMedian, type Measurement, median, type Reports } from "../../bench/peers/report.ts";
import { headlinesOf, isLowerBetter } from "./figures.ts";

const width = 800;
const margin = 16;
const rowHeight = 24;
const barLeft = 150;
const barMaxWidth = 470;

export function chartOf(reports: Reports): string {
  let top = margin;
  const rates = headlinesOf(reports).filter(({ unit }) => !isLowerBetter(unit));
  const groups = rates.flatMap((measurement) => {
    const elements = groupOf(measurement, top);
    top += (measurement.sides.length + 1.5) * rowHeight;
    return elements;
  });
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" width="${width}" height="${top}" font-family="sans-serif" font-size="14" fill="#1f2328">`,
    "<title>tailrace beside other systems. Longer bars are better</title>",
    // Pages with a dark theme would hide the text.
    '<rect width="100%" height="100%" fill="#fff"/>',
    ...groups,
    "</svg>\n",
  ].join("\n");
}

function groupOf({ work, unit, sides }: Measurement, top: number): string[] {
  const largest = Math.max(...sides.map(({ figures }) => median(figures)));
  const bars = sides.flatMap((side, at) => {
    const y = top + (at + 1) * rowHeight;
    const barWidth = Math.round((barMaxWidth * median(side.figures)) / largest);
    return [
      `<text x="${barLeft - 8}" y="${y + 14}" text-anchor="end">${side.name}</text>`,
      `<rect x="${barLeft}" y="${y}" width="${barWidth}" height="18" fill="${at === 0 ? "#0969da" : "#afb8c1"}"/>`,
      `<text x="${barLeft + barWidth + 8}" y="${y + 14}">${formatMedian(side, unit)}</text>`,
    ];
  });
  return [`<text x="${margin}" y="${top + 14}" font-weight="bold">${work}</text>`, ...bars];
}
