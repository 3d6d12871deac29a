/**
 * The tables of the settings of a node and of a stream, from their schemas.
 * @module
 */
import { kinds } from "../../src/cli/settings/kinds.ts";
import { groups, type Setting, settings } from "../../src/cli/settings/schema.ts";
import { formatValue } from "../../src/cli/settings/values.ts";
import { settingName } from "../../src/model/setting-name.ts";
import { settingRows } from "../../src/model/stream-settings.ts";
import { type Parts, table } from "./markdown.ts";

export function settingParts(): Parts {
  const sections = Object.entries(groups)
    .filter(([group]) => group !== "limits")
    .map(([group, title]) => `### ${title}\n\n${tableOf(group)}`);
  return { settings: sections.join("\n\n"), limits: tableOf("limits"), "stream settings": streamTable() };
}

function tableOf(group: string): string {
  const rows = settings.filter((setting) => setting.group === group).map(rowOf);
  return table([group === "limits" ? "limit" : "setting", "value", "default", "description"], rows);
}

function streamTable(): string {
  const rows = settingRows.map(({ name, setting }) => {
    const what = setting.docs ?? setting.help;
    const byDefault = JSON.stringify(setting.default);
    return [`\`${settingName(name)}\``, byDefault, setting.canChange ? what : `${what} (fixed at creation)`];
  });
  return table(["setting", "default", "what"], rows);
}

function rowOf(setting: Setting): string[] {
  // Errors spell the limits with underscores, and readers search for that.
  const name = setting.group === "limits" ? setting.name.replaceAll("-", "_") : setting.name;
  const byDefault = setting.default === undefined ? "" : `\`${setting.default}\``;
  const what = setting.docs ?? setting.help;
  return [`\`${name}\``, valuesOf(setting), byDefault, setting.isSecret ? `${what} (secret)` : what];
}

function valuesOf(setting: Setting): string {
  const { choices, min, max, takesNone } = setting;
  if (choices !== undefined) return choices.map((choice) => `\`${choice}\``).join(", ");
  const kind = kinds[setting.kind].placeholder ?? "switch";
  const isBounded = min !== undefined && max !== undefined;
  const values = isBounded
    ? `${formatValue(setting, min)} to ${formatValue(setting, max)}`
    : kind.replace(/^n$/, "number");
  return takesNone ? `${values}, or \`none\`` : values;
}
