/** The levels of a node's own log, the most verbose first. */
export const logLevels = ["trace", "debug", "info", "warn", "error", "fatal", "silent"] as const;

/** How long a temporary change of the log level may last. */
export const logLevelMaxS = 7 * 86_400;
