/**
 * Each token spells the time at which it was due, so that another process can tell its delay.
 * @module
 */
export const tokensPerS = 60;
export const tokenLength = 4;
/** About 28 minutes. */
const periodMs = 36 ** tokenLength;

export function tokenAt(dueMs: number): string {
  return (Math.floor(dueMs) % periodMs).toString(36).padStart(tokenLength, "0");
}

export function delayMsOf(token: string, nowMs: number): number {
  return (nowMs - Number.parseInt(token, 36)) % periodMs;
}
