/**
 * The files of `--save-plan` and `--plan`. `-` stands for standard output and input, because a container may have no
 * folder to write to.
 * @module
 */
import * as fs from "node:fs";
import { decodeText } from "../../base/text-file.ts";
import { type Loss, type LossPlan, lossWords, newPlanHint } from "../../model/loss-plan.ts";
import { CommandError, exitCodes } from "./exit.ts";
import { cannotRead, readAtMost, standardInput } from "./input-file.ts";
import { writeError } from "./notice.ts";
import { printResults, standardOutput } from "./output.ts";
import { columns } from "./table.ts";
import { replaceFiles } from "./whole-files.ts";

export interface PlanOptions {
  readonly savePlan?: string;
  readonly plan?: string;
  readonly json?: boolean;
}

const format = "tailrace-plan 1";
/** Enough for a million streams with ordinary names. */
const planMaxBytes = 128 << 20;

/** Resolves with the name to give to `--plan`. */
export async function savePlan(file: string, { losses, ...head }: LossPlan): Promise<string> {
  const rows = losses.map((loss) => `\n${JSON.stringify(loss)}`).join(",");
  const text = `${JSON.stringify({ format, ...head }).slice(0, -1)},"losses":[${rows}\n]}\n`;
  if (file === "-") await standardOutput().write(text);
  else {
    checkReplaceable(file);
    await replaceFiles([{ path: file, text, mode: 0o644 }]).catch((error: unknown) => {
      if (!(error instanceof CommandError)) throw error;
      throw new CommandError(`${error.message} Or use "--save-plan - > plan.json", and later "--plan - < plan.json".`);
    });
  }
  return file;
}

function checkReplaceable(file: string): void {
  const stats = fs.statSync(file, { throwIfNoEntry: false });
  if (stats === undefined) return;
  if (stats.isFile() && (stats.size === 0 || decodeText(readAtMost(file, 256)).includes(format))) return;
  throw new CommandError(`${file} exists, and is not a plan. Give another name.`, exitCodes.usage);
}

/** A table of the losses. */
export function lossLines({ losses }: LossPlan): string[] {
  const rows = losses.map((loss) => [loss.stream || `id ${loss.id}`, lossWords(loss)]);
  return rows.length === 0 ? [] : [...columns([["STREAM", "MAY BE LOST"], ...rows]).split("\n"), ""];
}

/** Like `printResults`, but leaves standard output to the plan if it goes there. */
export async function printPreview(options: PlanOptions, items: readonly object[], text: string): Promise<void> {
  const hint = text.includes("--plan -") ? "That command reads the plan from standard input.\n" : "";
  if (options.savePlan === "-") writeError(`${text}\n${hint}`);
  else await printResults(options, items, text);
}

/** @throws {CommandError} The file is no plan, or one for another command. */
export function readPlan(file: string, command: LossPlan["command"]): LossPlan {
  const name = file === "-" ? "standard input" : file;
  let bytes: Buffer;
  try {
    bytes = readAtMost(file === "-" ? standardInput : file, planMaxBytes);
  } catch (error) {
    throw cannotRead(name, error, exitCodes.usage);
  }
  if (file === "-" && bytes.length === 0) {
    const hint = 'Add "< plan.json" to the command, and -i to "kubectl exec" or "docker run"';
    throw new CommandError(`Standard input is empty. ${hint}.`, exitCodes.usage);
  }
  const plan = parse(decodeText(bytes));
  if (plan === undefined) throw new CommandError(`${name} is not a complete plan. ${newPlanHint}.`, exitCodes.usage);
  if (plan.command === command) return plan;
  const what = `${name} is a plan for "tailrace ${plan.command}", not for "tailrace ${command}"`;
  throw new CommandError(`${what}. Run that command, or save a new plan with --save-plan.`, exitCodes.usage);
}

function parse(text: string): LossPlan | undefined {
  try {
    const plan: Partial<LossPlan> & { format?: unknown } = JSON.parse(text);
    const { command, subject, lostNodes, losses, epoch = 0 } = plan;
    if (plan.format !== format || typeof command !== "string" || typeof subject !== "string") return undefined;
    if (!lostNodes?.every((node) => typeof node === "string") || !losses?.every(isLoss)) return undefined;
    if (!Number.isSafeInteger(epoch) || epoch < 0) return undefined;
    return { command, subject, lostNodes, losses, epoch: plan.epoch };
  } catch {
    return undefined;
  }
}

function isLoss({ id, stream, from, to = 0, term = 0 }: Loss): boolean {
  return typeof stream === "string" && [id, from, to, term].every((one) => Number.isSafeInteger(one) && one >= 0);
}
