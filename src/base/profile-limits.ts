export const cpuProfileMaxMs = 60_000;

/** The snapshot of a larger heap may not fit into a string. */
export const heapSummaryMaxBytes = 512 << 20;
