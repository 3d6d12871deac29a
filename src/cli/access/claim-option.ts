import { InvalidArgumentError } from "commander";

export type Claims = { name: string; value: string }[];

/** Parses one more `--claim NAME=VALUE`. */
export function collectClaim(text: string, claims: Claims = []): Claims {
  const at = text.indexOf("=");
  if (at < 1) throw new InvalidArgumentError("Write NAME=VALUE, such as org_id=acme.");
  return [...claims, { name: text.slice(0, at), value: text.slice(at + 1) }];
}
