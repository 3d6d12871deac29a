/**
 * `tailrace doctor`: checks whether a node with the given `serve` settings can run on this machine.
 * @module
 */
import { pino } from "pino";
import { counted } from "../../base/units.ts";
import { systemNodeHost } from "../../node/host.ts";
import { checkedSettings } from "../../node/start-checks.ts";
import type { NodeOptions } from "../../node.ts";
import { CommandError, exitCodes, OutputClosedError } from "../common/exit.ts";
import { sentences } from "../common/failure.ts";
import { printResult } from "../common/output.ts";
import { stopSignal } from "../common/stop-signal.ts";
import { nodeOptions } from "../serve/serve.ts";
import { peerTls } from "../settings/access-flags.ts";
import { clusterOptions, clusterWarnings } from "../settings/cluster-flags.ts";
import { checkCombination } from "../settings/combination.ts";
import type { ResolvedSettings } from "../settings/resolve.ts";
import { InvalidValue } from "../settings/values.ts";
import { checkArchive } from "./archive.ts";
import { checkClock } from "./clock.ts";
import { checkDataFolder } from "./data-folder.ts";
import { type Finding, problemOf } from "./finding.ts";
import { checkPorts } from "./ports.ts";
import { checkProcess } from "./process-limits.ts";
import { checkPushKey } from "./push-key.ts";
import { checkSecurity } from "./security.ts";
import { checkSeeds } from "./seeds.ts";

interface DoctorOptions {
  readonly json?: boolean;
  readonly strict?: boolean;
}

/** Runs the command; resolves with the exit code. */
export async function doctor(resolve: () => Promise<ResolvedSettings>, options: DoctorOptions): Promise<number> {
  let settings: ResolvedSettings;
  try {
    settings = await resolve();
    checkCombination(settings);
  } catch (error) {
    // A number out of range is a finding. Other mistakes are usage errors, as in every command.
    if (!(error instanceof CommandError) || error.exitCode === exitCodes.usage) throw error;
    const words =
      error instanceof InvalidValue
        ? { message: error.what, hint: error.hint.replace(/\.$/, "") }
        : { message: error.message };
    return await printReport([{ check: "settings", status: "problem", ...words }], options);
  }
  const { values, warnings } = settings;
  const cluster = clusterOptions(values, peerTls(values));
  const node = nodeOptions(settings, cluster, pino({ enabled: false }));
  // Defer stop signals until `checkDataFolder` returns, so that its temporary folder is not left behind.
  const stop = stopSignal();
  const folder = await checkDataFolder(node, stop.signal);
  if (stop.exitCode !== undefined) return stop.exitCode;
  void stop.requested.then(() => process.exit(stop.exitCode));
  const ports = await checkPorts(node, folder);
  const security = await checkSecurity(node, { addresses: ports.clientAddresses, nodeId: folder.nodeId });
  const seeds = await checkSeeds(cluster?.seeds ?? [], security.peerKeys);
  const findings = [
    ...checkSettings(node, warnings),
    ...checkProcess(values),
    ...folder.findings,
    ...ports.findings,
    ...security.findings,
    ...(await checkPushKey(node)),
    ...(await checkArchive(node)),
    ...seeds.findings,
    ...checkClock(seeds.clocks),
  ];
  return await printReport(findings, options);
}

/** Resolves with the exit code. */
async function printReport(findings: readonly Finding[], options: DoctorOptions): Promise<number> {
  const count = (status: Finding["status"]) => findings.filter((finding) => finding.status === status).length;
  const report = { problems: count("problem"), warnings: count("warning"), findings };
  await printResult(options, report, asText(report)).catch((error: unknown) => {
    // The exit code reports the result even if the output was closed early.
    if (!(error instanceof OutputClosedError)) throw error;
  });
  return report.problems > 0 || (options.strict && report.warnings > 0) ? exitCodes.failed : exitCodes.ok;
}

function checkSettings(node: NodeOptions, variableWarnings: readonly string[]): Finding[] {
  try {
    checkedSettings(node, systemNodeHost);
  } catch (error) {
    return [problemOf("settings", error)];
  }
  const warnings = [...variableWarnings, ...clusterWarnings(node.cluster)];
  if (warnings.length === 0) return [{ check: "settings", status: "ok", message: "The settings are valid" }];
  return warnings.map((message) => ({ check: "settings", status: "warning", message }));
}

function asText(report: { problems: number; warnings: number; findings: readonly Finding[] }): string {
  const lines = report.findings.flatMap(({ check, status, message, hint }) => {
    const head = `${status.padEnd(9)}${check.padEnd(14)}`;
    const first = `${head}${sentences(message)}`;
    return hint === undefined ? [first] : [first, `${" ".repeat(head.length)}${sentences(hint)}`];
  });
  return `${lines.join("\n")}\n\n${counted(report.problems, "problem")}, ${counted(report.warnings, "warning")}`;
}
