export const cpuProfileMaxMs = 60_000;

/** The largest heap that can be summarized. The snapshot of a larger heap may not fit into a string. */
export const heapSummaryMaxBytes = 512 << 20;
