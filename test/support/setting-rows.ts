import { type Setting, type SettingName, streamSettings } from "../../src/model/stream-settings.ts";

/** Runs a test with a changed row in the table of settings. */
export async function withSettingRow(
  name: SettingName,
  changes: Partial<Pick<Setting, "feature" | "canChange">>,
  run: () => Promise<void>,
): Promise<void> {
  const row: Setting = streamSettings[name];
  const { feature, canChange } = row;
  Object.assign(row, changes);
  try {
    await run();
  } finally {
    Object.assign(row, { feature, canChange });
  }
}
