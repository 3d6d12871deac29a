/**
 * Runs the conformance suite of the Connect project, which tests Connect, gRPC and gRPC-Web, against `server.ts`.
 * @module
 */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { fileURLToPath } from "node:url";
import type { RuntimeProgram } from "../support/runtimes.ts";
import { downloads } from "../tools/downloads.ts";
import type { Outcomes } from "./outcomes.ts";

/** The parts of the suite that apply to tailrace. */
const features = fileURLToPath(new URL("suite.yaml", import.meta.url));

/** @param program `server.ts` on one of the runtimes. */
export async function runConnectSuite({ program }: RuntimeProgram): Promise<Outcomes> {
  const args = ["--mode", "server", "--conf", features, "--", ...program];
  const child = spawn(downloads.conformance.path("connectconformance"), args, { stdio: ["ignore", "pipe", "pipe"] });
  let output = "";
  for (const stream of [child.stdout, child.stderr]) {
    stream.setEncoding("utf8").on("data", (text: string) => {
      output += text;
    });
  }
  await once(child, "close");
  return outcomesIn(output);
}

/** A case that fails has a line with its name, and indented lines that say why. */
function outcomesIn(output: string): Outcomes {
  const [, cases, passed, failed] = /^Total cases: (\d+)\n(\d+) passed, (\d+) failed$/m.exec(output) ?? [];
  const failures = new Map(
    [...output.matchAll(/^FAILED: (.*):\n((?:\t.*\n)*)/gm)].map(([, name = "", why = ""]) => [name, why]),
  );
  const isComplete = Number(passed) + Number(failed) === Number(cases) && failures.size === Number(failed);
  if (!isComplete || output.includes("could not be run")) {
    throw new Error(
      `The suite of the Connect project did not run all cases. The end of its output:\n${output.slice(-5_000)}`,
    );
  }
  return { cases: Number(cases), failures };
}
