/**
 * Resolves each setting from its sources, in order of precedence: flag, variable, config file, standard
 * OpenTelemetry variable, default.
 * @module
 */

import { memoryLimitBytes } from "../../host/memory-limit.ts";
import { journalFileBytesFor } from "../../model/journal-size.ts";
import { memoryBudgets } from "../../model/memory-budgets.ts";
import { CommandError } from "../common/exit.ts";
import type { FileEntry } from "./file.ts";
import type { Value } from "./kinds.ts";
import { type Setting, type SettingKey, type Settings, settings } from "./schema.ts";
import { fromStandardVariables } from "./standard-variables.ts";
import { parseValue, type Source } from "./values.ts";

export interface SettingsInput {
  readonly flags: Partial<Record<SettingKey, string>>;
  /** The environment, already cleaned up by `tidyEnvironment`. */
  readonly environment: NodeJS.ProcessEnv;
  readonly file?: {
    readonly path: string;
    /** The flag or variable that names the file. */
    readonly namedBy: string;
  };
}

export interface ResolvedSettings {
  readonly values: Settings;
  readonly sources: Readonly<Record<SettingKey, Source>>;
  /** Mistakes that have no effect on the values. */
  readonly warnings: readonly string[];
}

/**
 * Rereads the file and has no side effects, so a running node can call it to detect changes.
 * @throws {CommandError} A value or the file is invalid. The message names the source.
 */
export async function resolveSettings(input: SettingsInput): Promise<ResolvedSettings> {
  const inFile = await readFile(input.file);
  const values: Partial<Record<SettingKey, Value>> = {};
  const sources: Partial<Record<SettingKey, Source>> = {};
  const warnings: string[] = [];
  for (const setting of settings) {
    const flag = fromText(setting, input.flags[setting.key], "flag");
    let variable: Found | undefined;
    try {
      variable = fromText(setting, input.environment[setting.variable], "variable");
    } catch (error) {
      // A flag must be able to override an invalid variable that an image or a platform sets.
      if (flag === undefined || !(error instanceof CommandError)) throw error;
      warnings.push(`--${setting.name} overrides an invalid value: ${error.message}`);
    }
    // Validate the file's value even if it is overridden, because an invalid value would break a later startup without
    // the override.
    const file = fromFile(setting, inFile.get(setting));
    const standard = () => fromStandardVariables(setting, input.environment, (warning) => warnings.push(warning));
    const found = flag ?? variable ?? file ?? standard() ?? fromText(setting, setting.default, "default");
    if (found !== undefined) values[setting.key] = found.value;
    sources[setting.key] = found?.source ?? { kind: "default" };
  }
  if (sources.journalFileBytes?.kind === "default") {
    values.journalFileBytes = journalFileBytesFor(Number(values.streamsMax), Number(values.journalFiles));
  }
  const streams = { streamsMax: Number(values.streamsMax), isInCluster: values.peerListen !== undefined };
  const budgets = memoryBudgets(memoryLimitBytes(), streams);
  for (const key of ["appendQueueMaxBytes", "answersMaxBytes", "archiveCacheBytes"] as const) {
    if (sources[key]?.kind === "default") values[key] = budgets[key];
  }
  return { values: values as Settings, sources: sources as ResolvedSettings["sources"], warnings };
}

async function readFile(file: SettingsInput["file"]): Promise<ReadonlyMap<Setting, FileEntry>> {
  if (file === undefined) return new Map();
  const { readSettingsFile } = await import("./file.ts");
  return await readSettingsFile(file.path, file.namedBy);
}

interface Found {
  readonly value: Value;
  readonly source: Source;
}

function fromText(
  setting: Setting,
  text: string | undefined,
  kind: "flag" | "variable" | "default",
): Found | undefined {
  const value = text === undefined ? undefined : parseValue(setting, { text, source: { kind } });
  return value === undefined ? undefined : { value, source: { kind } };
}

function fromFile(setting: Setting, entry: FileEntry | undefined): Found | undefined {
  if (entry?.given === undefined) return undefined;
  const value = parseValue(setting, entry.given);
  return value === undefined ? undefined : { value, source: { kind: "file", place: entry.place } };
}
