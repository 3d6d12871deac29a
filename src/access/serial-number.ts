/** Prefix with which a policy names a single certificate. */
export const serialPrefix = "serial:";

/**
 * Normalizes a certificate's serial number. Other tools write it with colons, in upper case or with leading zeros.
 * Returns undefined if the text isn't hexadecimal.
 */
export function serialNumberOf(text: string): string | undefined {
  if (!/^[0-9a-f]+(:[0-9a-f]+)*$/i.test(text)) return undefined;
  const digits = text.toLowerCase().replaceAll(":", "");
  return digits.replace(/^0+(?=.)/, "");
}
