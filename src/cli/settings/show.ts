/**
 * `tailrace config show`: prints each setting, its value and its source.
 * @module
 */

import { notice } from "../common/notice.ts";
import { printResult } from "../common/output.ts";
import { columns } from "../common/table.ts";
import { checkCombination } from "./combination.ts";
import type { ResolvedSettings } from "./resolve.ts";
import { settings } from "./schema.ts";
import { formatValue, publicValue, sourceText } from "./values.ts";

/** @throws {CommandError} The settings conflict. */
export async function showSettings(resolved: ResolvedSettings, options: { json?: boolean }): Promise<void> {
  await printResult(options, asJson(resolved), asText(resolved));
  for (const warning of resolved.warnings) notice(warning);
  // Check after printing, because the table helps to find the conflict.
  checkCombination(resolved);
}

function asText({ values, sources }: ResolvedSettings): string {
  const rows = settings.map((setting) => {
    const value = values[setting.key];
    const text = value === undefined ? "-" : formatValue(setting, value) || "[]";
    return [setting.name, text, sourceText(setting, sources[setting.key])];
  });
  return columns([["SETTING", "VALUE", "SOURCE"], ...rows]);
}

function asJson({ values, sources, warnings }: ResolvedSettings): object {
  const entries = settings.map((setting) => {
    const [value, source] = [values[setting.key], sources[setting.key]];
    const shown = { value: value === undefined ? null : publicValue(setting, value), source: source.kind };
    return [setting.name, source.kind === "default" ? shown : { ...shown, place: sourceText(setting, source) }];
  });
  return { settings: Object.fromEntries(entries), warnings };
}
