import type { StreamSettings } from "../model/stream-settings.ts";
import { builtInSettings } from "./settings.ts";

/** Name of the stream with the cursors and groups of consumers. Only the nodes append to it and trim it. */
export const consumersName = "_consumers";

/** Settings of the stream, which never change. A trim removes only whole segments, so segments are kept small. */
export const consumerSettings: StreamSettings = { ...builtInSettings, segmentMaxBytes: 1 << 20 };
