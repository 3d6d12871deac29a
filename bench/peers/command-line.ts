import { spawn, spawnSync } from "node:child_process";
import { randomInt, randomUUID } from "node:crypto";
import * as fs from "node:fs";
import * as path from "node:path";
import { fileURLToPath } from "node:url";
import { startCluster } from "../../test/support/cluster.ts";
import { oneNode } from "../cluster/setups.ts";
import { compare, type Rounds, type Subject } from "./compare.ts";
import type { FoundPrograms } from "./programs.ts";
import type { Measurement } from "./report.ts";

const main = fileURLToPath(new URL("../../src/cli/main.ts", import.meta.url));
/** Lines in the input file, per second of a round's duration. */
const linesPerS = 2_500_000;

/** Compares `tailrace append` and `tailrace read` of a text file with compressing that file with `zstd`. */
export async function compareCommandLine(folder: string, _: FoundPrograms, rounds: Rounds): Promise<Measurement[]> {
  const node = (await startCluster({ ...oneNode, folder })).node(0);
  const file = path.join(folder, "lines");
  writeLogLines(file, Math.ceil(linesPerS * rounds.seconds));
  const megabytes = fs.statSync(file).size / 1e6;
  const command = (name: string, program: string, args: readonly string[]): Subject => ({
    name,
    run: async () => megabytes / (await secondsOf(program, args)),
  });
  const tailrace = (...args: string[]) => command("tailrace", process.execPath, [main, ...args, "--server", node.url]);
  const hasZstd = spawnSync("zstd", ["--version"], { stdio: "ignore" }).status === 0;
  const zstd = hasZstd ? [command("`zstd -1`", "zstd", ["-1", "--stdout", "--quiet", file])] : [];
  await tailrace("append", "read", file, "--quiet").run(0);
  const measurements = [
    await compare(
      { work: "`tailrace append`, log lines of 100 B", unit: "MB/s" },
      [tailrace("append", "written", file, "--quiet"), ...zstd],
      rounds,
    ),
    await compare(
      { work: "`tailrace read`, log lines of 100 B", unit: "MB/s" },
      [tailrace("read", "read"), ...zstd],
      rounds,
    ),
  ];
  await node.end("SIGKILL");
  return measurements;
}

/** Lines of a web server's log. Identical lines would be several times easier to compress. */
function writeLogLines(file: string, count: number): void {
  const areas = ["orders", "users", "carts", "items", "search", "login"];
  for (let first = 0; first < count; first += 10_000) {
    const lines = Array.from({ length: Math.min(10_000, count - first) }, (_, at) => {
      const [area, item, ms] = [areas[randomInt(areas.length)], randomInt(1e6), randomInt(900)];
      const request = randomUUID().slice(-17);
      return `${new Date(1.8e12 + first + at).toISOString()} INFO GET /api/${area}/${item} status=200 ms=${ms} request=${request}\n`;
    });
    fs.appendFileSync(file, lines.join(""));
  }
}

async function secondsOf(program: string, args: readonly string[]): Promise<number> {
  const output = fs.openSync("/dev/null", "w");
  const beginMs = performance.now();
  const child = spawn(program, args, { stdio: ["ignore", output, "inherit"] });
  fs.closeSync(output);
  const status = await new Promise((resolve, reject) => {
    child.once("exit", resolve);
    child.once("error", reject);
  });
  if (status !== 0) throw new Error(`"${[program, ...args].join(" ")}" ended with status ${status}`);
  return (performance.now() - beginMs) / 1000;
}
