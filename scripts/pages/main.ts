/**
 * Writes the parts of the manual that follow from the source. `npm run generate` runs it.
 * Usage: bun scripts/pages/main.ts [folder to write into]
 * @module
 */
import * as fs from "node:fs";
import * as path from "node:path";
import { fileURLToPath } from "node:url";
import { chartOf } from "./chart.ts";
import { commandParts } from "./commands.ts";
import { detailsOf, figureParts, headlineParts, runsOf } from "./figures.ts";
import { withParts } from "./markdown.ts";
import { metricParts } from "./metrics.ts";
import { rpcParts } from "./rpc.ts";
import { settingParts } from "./settings.ts";

const root = fileURLToPath(new URL("../..", import.meta.url));
const [output = root] = process.argv.slice(2);
const read = (file: string) => fs.readFileSync(path.join(root, file), "utf8");
const reports = JSON.parse(read("bench/figures.json"));

write("docs/reference/performance.svg", chartOf(reports));
for (const [page, parts] of Object.entries({
  "docs/reference/command-line.md": commandParts(),
  "docs/reference/rpc.md": rpcParts(),
  "docs/reference/settings.md": settingParts(),
  "docs/reference/metrics.md": metricParts(),
  "docs/reference/performance.md": figureParts(reports),
  "bench/README.md": {
    runs: runsOf(reports),
    "details of answers": detailsOf(reports, "answers"),
    "details of chats": detailsOf(reports, "chats"),
  },
  "README.md": headlineParts(reports),
})) {
  write(page, withParts(page, read(page), parts));
}

function write(file: string, text: string): void {
  fs.mkdirSync(path.dirname(path.join(output, file)), { recursive: true });
  fs.writeFileSync(path.join(output, file), text);
}
