/**
 * Removes recognizable secrets from text that leaves the machine.
 * @module
 */
import { withoutTokenSecrets } from "./token-secrets.ts";

/** Masks token secrets, URL secrets and private keys in the text. */
export function redacted(text: string): string {
  const withoutKeys = text.replace(/-----BEGIN [A-Z ]*PRIVATE KEY-----.*?(-----END [A-Z ]*-----|$)/gs, "***");
  return withoutUrlSecrets(withoutTokenSecrets(withoutKeys));
}

/** Like `JSON.stringify`, with each string redacted. */
export function redactedJson(value: unknown, indent?: number): string {
  return JSON.stringify(value, (_, each: unknown) => (typeof each === "string" ? redacted(each) : each), indent);
}

/** Masks the credentials and the query string of each URL, since both may contain secrets. */
export function withoutUrlSecrets(text: string): string {
  return text.replace(/(:\/\/)[^/\s]*@/g, "$1***@").replace(/(:\/\/[^?\s]*\?)\S+/g, "$1***");
}
