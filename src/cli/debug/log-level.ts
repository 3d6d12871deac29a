/**
 * `tailrace debug log-level`: shows or changes each node's logging level.
 * @module
 */
import { RequestError } from "../../client/index.ts";
import type { LogLevel } from "../../wire/gen/tailrace/v1/debug_pb.ts";
import type { CommandClient } from "../common/connection.ts";
import type { ClientOptions } from "../common/declare.ts";
import { exitCodes } from "../common/exit.ts";
import { isoOf } from "../common/iso-of.ts";
import { notice } from "../common/notice.ts";
import { printResults } from "../common/output.ts";
import { columns } from "../common/table.ts";
import { callMaxMs, callNode, discover, type Outcome, outcomeOf, targetNamed, whyOf } from "./nodes.ts";

interface LogLevelOptions extends ClientOptions {
  readonly node?: string;
  /** Milliseconds. */
  readonly for?: number;
}

/** Runs the command; resolves with the exit code: `failed` unless every node answered. */
export async function logLevel(level: string | undefined, options: LogLevelOptions): Promise<number> {
  const found = await discover(options.server);
  const targets = options.node === undefined ? found.targets : [targetNamed(found, options.node)];
  const ask = async ({ debug }: CommandClient, nodeId: string) => {
    const limit = { timeoutMs: callMaxMs };
    const durationS = Math.ceil((options.for ?? 0) / 1000);
    const asked =
      level === undefined
        ? debug.getLogLevel({ nodeId }, limit)
        : debug.setLogLevel({ nodeId, level, durationS }, limit);
    return (await asked).logLevel;
  };
  const rows = await Promise.all(
    targets.map(async (target) => {
      const outcome = await outcomeOf(callNode(target, (client) => ask(client, target.id)));
      return rowOf(target.id, outcome);
    }),
  );
  await printResults(options, rows, tableOf(rows));
  if (options.node === undefined && found.answer instanceof RequestError) {
    notice(`only the node at --server was called, because it didn't list the other nodes: ${whyOf(found.answer)}.`);
    return exitCodes.failed;
  }
  return rows.some(({ error }) => error !== undefined) ? exitCodes.failed : exitCodes.ok;
}

interface Row {
  readonly node: string;
  readonly level?: string;
  readonly until?: string;
  readonly returnsTo?: string;
  readonly error?: string;
}

function rowOf(node: string, outcome: Outcome<LogLevel | undefined>): Row {
  if (!outcome.ok) return { node, error: outcome.why };
  const { level = "", until, returnsTo = "" } = outcome.value ?? {};
  return until === undefined ? { node, level } : { node, level, until: isoOf(until), returnsTo };
}

function tableOf(rows: readonly Row[]): string {
  const cells = rows.map(({ node, level = "?", until, returnsTo, error }) => {
    return [node || "-", level, error ?? (until === undefined ? "-" : `until ${until}, then ${returnsTo}`)];
  });
  return columns([["NODE", "LEVEL", "NOTE"], ...cells]);
}
