import { CommandError, exitCodes } from "../common/exit.ts";
import type { SettingKey } from "./schema.ts";

/** A conflict between settings that are each valid on their own. The message refers to the settings by their flags. */
export class SettingsConflict extends CommandError {
  readonly keys: readonly SettingKey[];

  constructor(message: string, keys: readonly SettingKey[], exitCode: number = exitCodes.usage) {
    super(`${message}.`, exitCode);
    this.keys = keys;
  }
}
