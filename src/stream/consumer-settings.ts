import type { StreamSettings } from "../model/stream-settings.ts";
import { builtInSettings } from "./settings.ts";

/** Settings of `_consumers`, which never change. A trim removes only whole segments, so segments are kept small. */
export const consumerSettings: StreamSettings = { ...builtInSettings, segmentMaxBytes: 1 << 20 };
