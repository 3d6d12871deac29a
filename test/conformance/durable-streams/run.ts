/**
 * Runs the suite of the Durable Streams protocol against a standalone node, or against three nodes behind a proxy.
 * @module
 */
import { spawn } from "node:child_process";
import { once } from "node:events";
import * as fs from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { fileURLToPath } from "node:url";
import { startCluster } from "../../support/cluster.ts";
import { startNode } from "../../support/node-process.ts";
import { startRoundRobinProxy } from "../../support/round-robin-proxy.ts";
import type { Outcomes } from "../outcomes.ts";

/** The suite's cases without those of subscriptions. Any other count means that cases were lost or skipped. */
const casesExpected = 332;

/**
 * One case is a page of another origin, and three wait until a long poll times out. The suite creates streams as fast
 * as the node responds, and doesn't retry.
 */
const serveFlags = ["--cors-origins", "*", "--read-max-wait-ms", "2000", "--stream-creations-max-per-s", "none"];

const vitest = fileURLToPath(new URL("../../../node_modules/vitest/vitest.mjs", import.meta.url));
const config = fileURLToPath(new URL("vitest.config.mjs", import.meta.url));

export interface RunOptions {
  /** The command line of tailrace. */
  readonly program: readonly string[];
  /** A regular expression: only the cases whose names match it run. */
  readonly only?: string | undefined;
}

export function runOnStandaloneNode({ program, only }: RunOptions): Promise<Outcomes> {
  return withFolder(async (folder) => {
    const node = await startNode({ data: path.join(folder, "data"), args: serveFlags, program });
    try {
      return await runCases({ url: node.url, folder, only });
    } finally {
      await node.end("SIGKILL");
    }
  });
}

export function runOnCluster({ program, only }: RunOptions): Promise<Outcomes> {
  return withFolder(async (folder) => {
    const cluster = await startCluster({ nodes: 3, program, args: serveFlags, folder });
    const proxy = await startRoundRobinProxy(cluster.urls);
    try {
      return await runCases({ url: proxy.url, folder, only });
    } finally {
      await proxy.close();
      await cluster.close();
    }
  });
}

async function withFolder(run: (folder: string) => Promise<Outcomes>): Promise<Outcomes> {
  const folder = fs.mkdtempSync(path.join(os.tmpdir(), "tailrace-durable-streams-"));
  try {
    return await run(folder);
  } finally {
    fs.rmSync(folder, { recursive: true, force: true });
  }
}

/** The part of Vitest's JSON report that is used here. */
interface Report {
  readonly testResults: readonly {
    /** Why the file could not run. */
    readonly message: string;
    readonly assertionResults: readonly {
      readonly fullName: string;
      readonly status: string;
      readonly failureMessages: readonly string[];
    }[];
  }[];
}

async function runCases(options: { url: string; folder: string; only: string | undefined }): Promise<Outcomes> {
  const { url, folder, only } = options;
  const file = path.join(folder, "report.json");
  const filter = only === undefined ? [] : ["--testNamePattern", only];
  const args = ["run", "--config", config, "--configLoader", "native", "--reporter", "json", "--outputFile", file];
  const child = spawn("node", [vitest, ...args, ...filter], {
    stdio: ["ignore", "ignore", "inherit"],
    env: { ...process.env, DURABLE_STREAMS_URL: url, TMPDIR: folder, NO_COLOR: "1" },
  });
  const [status] = await once(child, "close");
  if (!fs.existsSync(file)) throw new Error(`Vitest ended with status ${status} and wrote no report`);

  const { testResults }: Report = JSON.parse(fs.readFileSync(file, "utf8"));
  const results = testResults.flatMap(({ assertionResults }) => assertionResults);
  const failed = results.filter((result) => result.status === "failed");
  const cases = failed.length + results.filter((result) => result.status === "passed").length;
  if (only === undefined && cases !== casesExpected) {
    throw new Error(`${cases} cases ran instead of ${casesExpected}\n${testResults[0]?.message ?? ""}`);
  }
  if (status !== 0 && failed.length === 0) throw new Error(`Vitest ended with status ${status}, though no case failed`);
  const failures = failed.map(({ fullName, failureMessages }) => [fullName, abridged(failureMessages)] as const);
  return { cases, failures: new Map(failures) };
}

/** Keeps only the stack frames that are in the suite. */
function abridged(messages: readonly string[]): string {
  return messages.join("\n").replace(/^\s+at (?!.*server-conformance-tests).*\n?/gm, "");
}
