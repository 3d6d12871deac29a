/**
 * The wait that a `Retry-After` header asks for, in milliseconds. Undefined if the header is invalid.
 * @param text Seconds or an HTTP date.
 */
export function retryAfterWaitMs(text: string, nowMs: number): number | undefined {
  const waitMs = /^\s*\d+(\.\d+)?\s*$/.test(text) ? Math.ceil(Number(text) * 1000) : Date.parse(text) - nowMs;
  return Number.isNaN(waitMs) ? undefined : Math.max(waitMs, 0);
}
