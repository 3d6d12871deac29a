/**
 * Removes recognizable secrets from text that leaves the machine.
 * @module
 */
import { withoutTokenSecrets } from "./token-secrets.ts";

/** The text without the secrets of tokens and URLs, and without private keys. */
export function redacted(text: string): string {
  const withoutKeys = text.replace(/-----BEGIN [A-Z ]*PRIVATE KEY-----.*?(-----END [A-Z ]*-----|$)/gs, "***");
  return withoutUrlSecrets(withoutTokenSecrets(withoutKeys));
}

/** Like `JSON.stringify`, with each string redacted. */
export function redactedJson(value: unknown, indent?: number): string {
  return JSON.stringify(value, (_, each: unknown) => (typeof each === "string" ? redacted(each) : each), indent);
}

/** The credentials and the query of a URL may be secrets. */
export function withoutUrlSecrets(text: string): string {
  return text.replace(/(:\/\/)[^/\s]*@/g, "$1***@").replace(/(:\/\/[^?\s]*\?)\S+/g, "$1***");
}
