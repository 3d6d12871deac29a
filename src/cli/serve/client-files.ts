import * as fs from "node:fs";
import * as path from "node:path";
import { shellWord } from "../../base/shell-word.ts";
import type { Settings } from "../settings/schema.ts";

/**
 * The credential files to use in the example commands that a secured node prints: as environment variables, and as curl
 * flags.
 */
export interface ClientFiles {
  readonly variables: readonly string[];
  readonly curlFlags: readonly string[];
}

/**
 * Looks for the files that `tailrace certs init` puts beside the node's certificate. Uses a placeholder such as
 * YOUR.crt for a missing file.
 */
export function clientFiles({ tlsCert, clientCa, jwtKeys, jwtIssuerKeys }: Partial<Settings>): ClientFiles {
  const beside = (name: string) => path.join(path.dirname(tlsCert ?? ""), name);
  const found = (name: string) => (tlsCert !== undefined && fs.existsSync(beside(name)) ? beside(name) : undefined);
  const variables: string[] = [];
  const curlFlags: string[] = [];
  const ca = found("ca.crt");
  if (ca !== undefined) {
    variables.push(`TAILRACE_CA=${shellWord(ca)}`);
    curlFlags.push("--cacert", shellWord(ca));
  }
  if (clientCa !== undefined) {
    const cert = shellWord(found("client-admin.crt") ?? "YOUR.crt");
    const key = shellWord(found("client-admin.key") ?? "YOUR.key");
    variables.push(`TAILRACE_CERT=${cert}`, `TAILRACE_KEY=${key}`);
    curlFlags.push("--cert", cert, "--key", key);
  } else if ((jwtKeys ?? jwtIssuerKeys) !== undefined) {
    variables.push("TAILRACE_TOKEN_FILE=YOUR-TOKEN");
    curlFlags.push("-H", '"authorization: Bearer $(cat YOUR-TOKEN)"');
  }
  return { variables, curlFlags };
}
