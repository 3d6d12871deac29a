/** The environment that a node's process should start with. The runtimes read it only before any code runs. */
export const runtimeVariables: Readonly<Record<string, string>> = {
  // File reads and syncs share these threads. The default of 4 is too few.
  UV_THREADPOOL_SIZE: "16",
  // Spreads the work of Bun's slowest compiler over four times as long. By default it takes a quarter of a busy
  // cluster node's CPU time after a start. A higher value would delay the full rate of bulk loads by many seconds.
  BUN_JSC_thresholdForFTLOptimizeAfterWarmUp: "256000",
};
