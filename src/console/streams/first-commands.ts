/**
 * The commands that append a first record, for one node and one kind of credential.
 * @module
 */
import { shellWord } from "../../base/shell-word.ts";

export interface Target {
  /** With the path prefix, if any. No slash at its end. */
  readonly url: string;
  readonly stream: string;
  readonly credential: "none" | "token" | "certificate";
  /** The node's certificate must be checked against `ca.crt`. */
  readonly hasOwnAuthority: boolean;
}

export function curlCommand({ url, stream, credential, hasOwnAuthority }: Target): string {
  return shellLines([
    // Without -g, curl reads the brackets of an IPv6 address as a pattern.
    `curl ${url.includes("[") ? "-g " : ""}${shellWord(`${url}/v1/streams/${stream}/records`)}`,
    hasOwnAuthority && "--cacert ca.crt",
    credential === "certificate" && "--cert client.crt --key client.key",
    credential === "token" && tokenHeader,
    "-H 'content-type: text/plain' -d 'Hello from curl'",
  ]);
}

export function grpcurlCommand({ url, stream, credential, hasOwnAuthority }: Target): string {
  const { protocol, hostname, port } = new URL(url);
  const isSecure = protocol === "https:";
  const request = JSON.stringify({ stream, records: [{ value: btoa("Hello from grpcurl") }] });
  return shellLines([
    isSecure ? "grpcurl" : "grpcurl -plaintext",
    hasOwnAuthority && "-cacert ca.crt",
    credential === "certificate" && "-cert client.crt -key client.key",
    credential === "token" && tokenHeader,
    `-d ${shellWord(request)}`,
    `${shellWord(`${hostname}:${port || (isSecure ? 443 : 80)}`)} tailrace.v1.LogService/Append`,
  ]);
}

export function typeScriptProgram({ url, stream, credential, hasOwnAuthority }: Target): string {
  const files = [
    ...(hasOwnAuthority ? ['ca: readFileSync("ca.crt")'] : []),
    ...(credential === "certificate" ? ['cert: readFileSync("client.crt")', 'key: readFileSync("client.key")'] : []),
  ];
  const options = [
    credential === "token" && "  token: process.env.TAILRACE_TOKEN,\n",
    files.length > 0 && `  http: http2({ ${files.join(", ")} }),\n`,
  ].filter(Boolean);
  const lines = [
    files.length > 0 && 'import { readFileSync } from "node:fs";',
    'import { connect, text } from "tailrace/client";',
    files.length > 0 && 'import { http2 } from "tailrace/client/http2";',
    "",
    `const tailrace = connect(${JSON.stringify(url)}${options.length > 0 ? `, {\n${options.join("")}}` : ""});`,
    `const stream = tailrace.stream(${JSON.stringify(stream)}, { codec: text });`,
    'await stream.append("Hello from TypeScript");',
    "await tailrace.close();",
  ];
  return lines.filter((line) => line !== false).join("\n");
}

const tokenHeader = '-H "authorization: Bearer $TAILRACE_TOKEN"';

function shellLines(lines: readonly (string | false)[]): string {
  return lines.filter(Boolean).join(" \\\n  ");
}
