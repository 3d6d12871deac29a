/** Longest CPU profile. */
export const cpuProfileMaxMs = 60_000;

/** Largest heap that is summarized. The text of a larger one's snapshot may not fit into a string. */
export const heapSummaryMaxBytes = 512 << 20;
