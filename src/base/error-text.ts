/** Limit on the error that a dead letter carries. */
const errorMaxBytes = 500;

/** A handler's error and its cause, as one short line of well-formed text. Never throws. */
export function errorTextOf(error: unknown): string {
  try {
    const line = [error, Object(error).cause]
      .filter((each) => each !== undefined)
      .map((each) => String(Object(each).message ?? each))
      .reduce((text, cause) => (text.includes(cause) ? text : `${text}: ${cause}`))
      .slice(0, errorMaxBytes)
      .replace(/\p{Cc}+/gu, " ");
    // `stream` drops a character that the limit has split.
    return new TextDecoder().decode(new TextEncoder().encode(line).subarray(0, errorMaxBytes), { stream: true });
  } catch {
    return "";
  }
}
