import type { StreamSettings } from "../model/stream-settings.ts";
import { builtInSettings } from "./settings.ts";

/** Name of the audit stream. Only the system appends to it. */
export const auditName = "_audit";

/** How long entries are kept, unless an operator changes the settings. */
export const auditRetentionAgeS = 90 * 24 * 60 * 60;
/** How many bytes of entries are kept, unless an operator changes the settings. */
export const auditRetentionBytes = 256 << 20;

/** Settings of the stream when it is created. Retention removes only whole segments, so segments are kept small. */
export const auditSettings: StreamSettings = {
  ...builtInSettings,
  segmentMaxBytes: 16 << 20,
  segmentMaxAgeS: 24 * 60 * 60,
  retentionAgeS: auditRetentionAgeS,
  retentionBytes: auditRetentionBytes,
};
