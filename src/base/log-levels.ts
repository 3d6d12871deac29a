/** The levels of a node's own log, the most verbose first. */
export const logLevels = ["trace", "debug", "info", "warn", "error", "fatal", "silent"] as const;

/** Maximum duration of a temporary level. */
export const logLevelMaxS = 7 * 86_400;
