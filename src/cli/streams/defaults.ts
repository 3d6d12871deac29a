/**
 * `tailrace streams defaults`: the settings that new streams get from the prefix of their names.
 * @module
 */

import { present } from "../../base/assert.ts";
import type { SettingRow, StreamSettings } from "../../model/stream-settings.ts";
import { settingRows } from "../../model/stream-settings.ts";
import type { PrefixDefaults } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { settingsMessage } from "../../wire/settings.ts";
import { withCluster } from "../common/cluster-connection.ts";
import type { ClientOptions } from "../common/declare.ts";
import { CommandError, exitCodes } from "../common/exit.ts";
import { notice } from "../common/notice.ts";
import { onOneLine } from "../common/one-line.ts";
import { jsonLine, printResult, standardOutput } from "../common/output.ts";
import { jsonOfSettings, type SettingsOptions, settingLines, settingsOfFlags } from "../common/stream-settings.ts";

export async function listDefaults(options: ClientOptions): Promise<void> {
  const { defaults } = await withCluster(options.server, ({ streams }) => streams.listDefaults({}));
  const lines = defaults.map((each) => (options.json ? jsonLine(jsonOf(each)) : `${lineOf(each)}\n`));
  await standardOutput().write(lines.join(""));
  if (defaults.length === 0 && !options.json) notice("no prefix has defaults");
}

export async function setDefaults(prefix: string, options: ClientOptions & SettingsOptions): Promise<void> {
  const given = settingsOfFlags(options);
  if (Object.keys(given).length === 0) {
    throw new CommandError("no setting was given. Add --help to see the settings.", exitCodes.usage);
  }
  const defaults = await replace(prefix, given, options);
  await printResult(options, jsonOf(defaults), `set the defaults of ${lineOf(defaults)}`);
}

export async function removeDefaults(prefix: string, options: ClientOptions): Promise<void> {
  const defaults = await replace(prefix, {}, options);
  await printResult(options, jsonOf(defaults), `removed the defaults of ${defaults.prefix}*`);
}

async function replace(
  prefix: string,
  settings: Partial<StreamSettings>,
  { server }: ClientOptions,
): Promise<PrefixDefaults> {
  // An unset shell variable must not reach all streams.
  if (prefix === "") throw new CommandError("the prefix is empty. For all streams, give '*'.", exitCodes.usage);
  const request = { prefix, settings: settingsMessage(settings) };
  const { defaults, warning } = await withCluster(server, ({ streams }) => streams.setDefaults(request));
  if (warning) notice(`${warning}.`);
  return present(defaults, "the response has no defaults");
}

function rowsOf({ settings }: PrefixDefaults): SettingRow[] {
  return settingRows.filter(({ name }) => settings?.[name] !== undefined);
}

function jsonOf(defaults: PrefixDefaults): object {
  return { prefix: defaults.prefix, settings: jsonOfSettings(defaults.settings, rowsOf(defaults)) };
}

function lineOf(defaults: PrefixDefaults): string {
  const settings = settingLines(defaults.settings, rowsOf(defaults)).map((line) => line.join(" "));
  return onOneLine(`${defaults.prefix}*: ${settings.join(", ")}`);
}
