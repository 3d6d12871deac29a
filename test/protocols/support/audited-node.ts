/**
 * A complete node that authenticates its callers, with access to its audit entries.
 * @module
 */
import * as path from "node:path";
import { pino } from "pino";
import type { Policy } from "../../../src/access/policy.ts";
import { createNode } from "../../../src/node.ts";
import { smallLog } from "../../support/data-folder.ts";
import { ask, audience, type Credential, type Credentials, issuer, storePolicy } from "./secured-node.ts";

export interface Entry {
  readonly time: string;
  readonly since: string;
  readonly node: string;
  readonly address: string;
  readonly subject: string;
  readonly roles: readonly string[];
  readonly serial: string;
  readonly unverified: string;
  readonly method: string;
  readonly operation: string;
  readonly stream: string;
  readonly target: string;
  readonly outcome: string;
  readonly why: string;
  readonly requestId: string;
  readonly count: number;
}

export interface AuditedNode {
  readonly url: string;
  /** All lines of its log, at the lowest level. */
  readonly lines: readonly string[];
  /** Entries in the log. */
  logged(): Entry[];
  /** Entries in the stream. */
  stored(reader: Credential): Promise<Entry[]>;
  close(): Promise<void>;
}

/** @param names Streams that exist. */
export async function startAuditedNode(
  folder: string,
  { server, authority, keySet }: Credentials,
  policy: Policy,
  names: readonly string[],
): Promise<AuditedNode> {
  const dataFolder = path.join(folder, "data");
  await storePolicy(dataFolder, policy, names);
  const lines: string[] = [];
  const node = await createNode({
    ...{ dataFolder, listen: { host: "127.0.0.1", port: 0 }, log: smallLog },
    retentionIntervalMs: 500,
    logger: pino({ level: "trace" }, { write: (line: string) => void lines.push(line) }),
    tls: { ...server, ca: authority.ca },
    tokens: { keySet: { file: keySet }, issuers: [issuer], audiences: [audience] },
  });
  return {
    url: node.url,
    lines,
    logged: () => lines.flatMap((line) => JSON.parse(line).audit ?? []),
    stored: (reader) => storedEntries(node.url, reader),
    close: () => node.close(),
  };
}

/** All entries in the stream `_audit`, or none if there is no such stream. */
export async function storedEntries(url: string, reader: Credential): Promise<Entry[]> {
  const path = "/v1/streams/_audit/records?max_bytes=4000000";
  const credential = { ...reader, headers: { ...reader.headers, accept: "text/plain" } };
  const { status, body } = await ask(url, { method: "GET", path }, credential);
  if (status === 404) return [];
  if (status !== 200) throw new Error(`${status}: ${body}`);
  return body.split("\n").flatMap((line) => (line === "" ? [] : JSON.parse(line)));
}
