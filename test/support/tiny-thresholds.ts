/**
 * The command line, with thresholds at which a few streams behave like very many.
 * @module
 */
import { defaultLogThresholds, defaultThresholds, type Thresholds } from "../../src/model/thresholds.ts";

const tiny: Partial<Thresholds> = {
  fewStreamsMax: 10,
  formerStreamsMax: 10,
  residentMax: 20,
  pageMaxBytes: 2_000,
  metaSegmentBytes: 4_000,
};
Object.assign(defaultThresholds, tiny);
Object.assign(defaultLogThresholds, { packAtLogs: 30, unusedLogsMax: 5 });
await import("../../src/cli/main.ts");
