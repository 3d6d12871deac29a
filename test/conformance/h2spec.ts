/**
 * Runs h2spec, which tests how a server speaks HTTP/2 (RFC 9113 and 7541), against a node.
 * @module
 */
import { spawn } from "node:child_process";
import { once } from "node:events";
import * as fs from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { startNode } from "../support/node-process.ts";
import type { RuntimeProgram } from "../support/runtimes.ts";
import { downloads } from "../tools/downloads.ts";
import type { Outcomes } from "./outcomes.ts";

/**
 * Many cases send an invalid frame after the headers of a request, and expect an error. A node may respond before that
 * frame arrives, so they need a target that doesn't respond at once. This target reads the whole body of a POST first.
 */
const target = "/v1/streams/orders/records";
/** In these sections the requests are GETs. This target waits a second for new records. */
const waiting = { sections: ["http2/5.1", "http2/6.9"], target: `${target}?from=latest&wait_ms=1000` };

/** How long h2spec waits for the node, seconds: long enough for a slow machine. */
const timeoutS = "20";

/** @param program The command line of tailrace on one of the runtimes. */
export async function runH2spec({ program }: RuntimeProgram): Promise<Outcomes> {
  const folder = fs.mkdtempSync(path.join(os.tmpdir(), "tailrace-h2spec-"));
  const node = await startNode({ data: path.join(folder, "data"), program });
  try {
    const { status } = await fetch(`${node.url}${target}`, { method: "POST", body: "a record" });
    if (status !== 200) throw new Error(`An append failed with status ${status}`);
    const report = path.join(folder, "report.xml");
    const common = ["--strict", "--timeout", timeoutS, "--port", new URL(node.url).port, "--junit-report", report];
    const all = await resultsOf(report, [...common, "--path", target]);
    const waited = await resultsOf(report, [...common, "--path", waiting.target, ...waiting.sections]);
    const results = new Map([...all, ...waited]);
    return { cases: results.size, failures: new Map([...results].filter(([, failure]) => failure !== "")) };
  } finally {
    await node.end("SIGKILL");
    fs.rmSync(folder, { recursive: true, force: true });
  }
}

/** The failure of each case, by name. Empty for a case that passed. */
type Results = ReadonlyMap<string, string>;

async function resultsOf(report: string, args: readonly string[]): Promise<Results> {
  fs.rmSync(report, { force: true });
  const child = spawn(downloads.conformance.path("h2spec"), args, { stdio: ["ignore", "pipe", "inherit"] });
  let output = "";
  child.stdout.setEncoding("utf8").on("data", (text: string) => {
    output += text;
  });
  await once(child, "close");
  if (!fs.existsSync(report)) throw new Error(`h2spec wrote no report:\n${output}`);
  return resultsIn(fs.readFileSync(report, "utf8"));
}

/** The cases of a report in JUnit's format. */
function resultsIn(xml: string): Results {
  const cases = xml.matchAll(/<testcase package="([^"]*)" classname="([^"]*)"[^>]*>(.*?)<\/testcase>/gs);
  const results = [...cases].map(([, section = "", title = "", result = ""]): [string, string] => [
    `${section}: ${plain(title)}`,
    plain(result.replace(/<[^>]*>/g, "\n")).trim(),
  ]);
  return new Map(results);
}

function plain(xml: string): string {
  const characters: Record<string, string> = { lt: "<", gt: ">", quot: '"', apos: "'", amp: "&" };
  return xml
    .replace(/&#(?:x([0-9a-fA-F]+)|(\d+));/g, (_, hex?: string, decimal?: string) =>
      String.fromCodePoint(hex === undefined ? Number(decimal) : Number.parseInt(hex, 16)),
    )
    .replace(/&(lt|gt|quot|apos|amp);/g, (_, name: string) => characters[name] ?? "");
}
