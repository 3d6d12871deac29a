/**
 * Reads the properties of a caught value, which may be of any type.
 * @module
 */

export function errorMessageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}

/** The `code` of a runtime's error, such as `ECONNRESET`. Empty if there is none. */
export function errorCodeOf(error: unknown): string {
  return error instanceof Error && "code" in error ? String(error.code) : "";
}

export function asError(error: unknown): Error {
  return error instanceof Error ? error : new Error(String(error));
}
