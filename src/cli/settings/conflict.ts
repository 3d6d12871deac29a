import { CommandError, exitCodes } from "../exit.ts";
import type { SettingKey } from "./schema.ts";

/** Settings that are valid individually conflict with each other. The message refers to them by their flags. */
export class SettingsConflict extends CommandError {
  readonly keys: readonly SettingKey[];

  constructor(message: string, keys: readonly SettingKey[], exitCode: number = exitCodes.usage) {
    super(`${message}.`, exitCode);
    this.keys = keys;
  }
}
