/**
 * Every setting of a node. An entry yields its flag, its variable, its name in the file, and its rows in `tailrace config show`
 * and docs/settings.md. After a change, run `npm run generate`.
 * @module
 */
import { defaultLimits, type Limits, limitsAtMost, optionalLimits } from "../../base/limits.ts";
import { logLevels } from "../../base/log-levels.ts";
import { storageBounds } from "../../base/stream-settings.ts";
import { type KindName, kinds, type ValueOfKind } from "./kinds.ts";

/** Headings in the help and in the docs. */
export const groups = {
  node: "Node and storage",
  cluster: "For a cluster",
  certificates: "Certificates, in PEM files that are read again when they change",
  open: "For a node that is meant to be open, on a port that other machines can reach",
  tokens: "Tokens (JWT) of an identity provider, as callers send them in the header authorization",
  traces: "Traces (OpenTelemetry), off without an endpoint",
  limits: "Limits, named in the errors that clients get",
} as const;

export interface Entry {
  readonly group: keyof typeof groups;
  readonly kind: KindName;
  /** As a user would write it. Without one, the setting may be unset. */
  readonly default?: string;
  readonly help: string;
  /** Replaces `help` in the docs. Markdown. */
  readonly docs?: string;
  /** Stands for the value in the help, if the kind's placeholder doesn't fit. */
  readonly placeholder?: string;
  /** The values of the kind `choice`. */
  readonly choices?: readonly string[];
  /** Bounds of a number, in bytes, seconds or as a count. */
  readonly min?: number;
  readonly max?: number;
  /** `none` and 0 turn it off. */
  readonly takesNone?: boolean;
  /** Neither `config show` nor an error prints the value. */
  readonly isSecret?: boolean;
}

/** The key `logLevel` is the flag `--log-level`, the variable `TAILRACE_LOG_LEVEL` and the name `log-level` in the file. */
const entries = {
  data: { group: "node", kind: "folder", default: "./data", help: "data folder, created if it does not exist" },
  listen: {
    group: "node",
    kind: "address",
    default: "127.0.0.1:8400",
    help: "address to listen on; port 0: any free port",
  },
  logLevel: {
    group: "node",
    kind: "choice",
    choices: logLevels,
    placeholder: "level",
    default: "info",
    help: "lowest level to log",
  },
  createOnAppend: { group: "node", kind: "switch", default: "on", help: "whether an append creates a missing stream" },
  segmentMaxBytes: {
    group: "node",
    kind: "size",
    default: "64MiB",
    help: "new streams: begin a new segment at this size",
    ...storageBounds.segmentMaxBytes,
  },
  segmentMaxAge: {
    group: "node",
    kind: "time",
    default: "7d",
    help: "new streams: begin a new segment at this age",
    ...storageBounds.segmentMaxAgeS,
  },
  retentionBytes: {
    group: "node",
    kind: "size",
    default: "none",
    takesNone: true,
    help: "new streams: keep at least this much, and delete older segments",
    ...storageBounds.retentionBytes,
  },
  retentionAge: {
    group: "node",
    kind: "time",
    default: "none",
    takesNone: true,
    help: "new streams: delete segments whose newest record is older",
    ...storageBounds.retentionAgeS,
  },
  retentionInterval: { group: "node", kind: "time", default: "10s", help: "interval of retention checks" },
  journalFiles: {
    group: "node",
    kind: "count",
    default: "4",
    min: 2,
    help: "largest number of journal files, 2 or more",
  },
  journalFileBytes: {
    group: "node",
    kind: "size",
    min: 1 << 20,
    default: "64MiB",
    help: "size of a journal file, whole MiB",
    docs: "size of a journal file, whole MiB; all files together have at most 4 GiB",
  },
  shutdownGrace: { group: "node", kind: "time", default: "25s", help: "longest time for a clean stop" },
  nodeId: {
    group: "node",
    kind: "name",
    placeholder: "id",
    help: "name of the node, set at the first start of its data folder (random)",
    docs:
      "name of the node, standalone or not: 1 to 63 characters of `a-z A-Z 0-9 . _ -`. The first start stores it in the data " +
      "folder, or a random one if it is left out. A later start with another id is rejected",
  },
  corsOrigins: {
    group: "node",
    kind: "origins",
    help: "origins whose web pages may call the node, such as https://app.example, or '*' (all; on loopback: this machine)",
    docs:
      "origins whose web pages may call the node, such as `https://app.example`, or `'*'` for all. If it is not set, all may; " +
      "on loopback, only those of this machine",
  },

  peerListen: {
    group: "cluster",
    kind: "address",
    help: "address for other nodes; without it the node is standalone",
    docs: "address for other nodes only: without `peer-cert`, everybody who can reach it can act as a node of the cluster",
  },
  seeds: {
    group: "cluster",
    kind: "seeds",
    help: "addresses of other nodes: NAME[:PORT],ADDRESS[:PORT],[IPV6][:PORT]",
    docs:
      "addresses of other nodes: names (with all their A and AAAA records) or IP addresses, IPv6 in brackets; the default " +
      "port is this node's peer port",
  },
  bootstrapExpect: {
    group: "cluster",
    kind: "count",
    help: "if there is no cluster yet, start one when this many nodes are up",
    docs: "form a cluster at the first start, once this many nodes without a cluster have found each other; at most 12",
  },
  region: {
    group: "cluster",
    kind: "name",
    default: "default",
    help: "region of the node",
    docs: "the node's region; replicas of a stream are spread over regions",
  },
  role: {
    group: "cluster",
    kind: "choice",
    choices: ["voter", "observer"],
    placeholder: "role",
    default: "voter",
    help: "voter, or observer: it copies all streams and has no vote",
    docs: "a `voter` can get a vote; an `observer` keeps a copy of all streams and never votes",
  },
  votersWanted: {
    group: "cluster",
    kind: "count",
    default: "3",
    help: "nodes that join become voters up to this number",
  },
  advertisePeer: {
    group: "cluster",
    kind: "reachableAddress",
    help: "peer address that other nodes use (where it listens)",
    docs:
      "address at which other nodes reach the peer port. By default, where it listens; if that is all addresses, the first " +
      "address of the machine that is not loopback",
  },
  advertiseApi: {
    group: "cluster",
    kind: "reachableUrl",
    help: "URL that clients use (where it listens)",
    docs: "URL at which clients reach the node; other nodes pass it on to them. By default, where it listens",
  },

  tlsCert: { group: "certificates", kind: "file", help: "certificate for clients, which then connect with TLS" },
  tlsKey: { group: "certificates", kind: "file", help: "its private key" },
  clientCa: {
    group: "certificates",
    kind: "file",
    help: "authorities of client certificates; the node then serves only callers that it can identify",
  },
  peerCert: { group: "certificates", kind: "file", help: "certificate for other nodes" },
  peerKey: { group: "certificates", kind: "file", help: "its private key" },
  peerCa: { group: "certificates", kind: "file", help: "authorities of the other nodes' certificates" },
  tlsMode: {
    group: "certificates",
    kind: "choice",
    choices: ["required", "optional"],
    placeholder: "mode",
    default: "required",
    help: "whether all must connect with TLS; optional is for a cluster that moves to it",
  },
  trustedProxies: {
    group: "certificates",
    kind: "proxies",
    help: "addresses and CIDR ranges of your proxies, which terminate TLS and name their clients in X-Forwarded-For",
  },

  insecureNoTls: { group: "open", kind: "flag", default: "off", help: "don't warn that connections are not encrypted" },
  insecureNoAuthentication: {
    group: "open",
    kind: "flag",
    default: "off",
    help: "don't warn that everybody may do everything",
  },

  jwtKeys: { group: "tokens", kind: "urlOrFile", help: "public keys (JWKS) of the identity provider" },
  jwtIssuers: { group: "tokens", kind: "list", help: "issuers to accept, as in the claim iss" },
  jwtAudiences: { group: "tokens", kind: "list", help: "audiences to accept, as in the claim aud" },
  jwtRolesClaim: {
    group: "tokens",
    kind: "text",
    placeholder: "name",
    help: "claim with the caller's roles, for role:NAME in the access policy",
  },

  traceEndpoint: {
    group: "traces",
    kind: "url",
    help: "OTLP/HTTP receiver, such as http://collector:4318",
    docs: "OTLP/HTTP receiver of [traces](tracing.md), such as `http://collector:4318`; a URL without a path gets `/v1/traces`",
  },
  traceSampleRatio: { group: "traces", kind: "ratio", default: "0.01", help: "share of calls that are traced, 0 to 1" },
  traceCallerMaxPerS: {
    group: "traces",
    kind: "count",
    default: "100",
    help: "most calls in a second that are traced because the caller asks; 0: ignore callers' decisions",
  },
  traceHeaders: {
    group: "traces",
    kind: "headers",
    isSecret: true,
    help: "headers for the receiver: NAME=VALUE,... with percent-encoded values",
  },

  ...limitEntries({
    batchMaxBytes: { help: "largest payload of a batch" },
    recordMaxBytes: { help: "largest record: key, value, headers and time, encoded" },
    batchMaxRecords: { help: "most records in a batch" },
    recordMaxHeaders: { help: "most headers of a record" },
    readMaxBytes: {
      help: "most bytes of batches in one answer",
      docs: "largest `max_bytes` of a read: most bytes of batches in one answer",
    },
    readMaxWaitMs: { help: "longest wait of a long poll for a first record" },
    answersMaxBytes: {
      help: "most bytes of answers that clients have not taken yet; further reads wait",
      docs:
        "most bytes of batches in answers that clients have yet to take; further reads wait. Several answers of " +
        "[one client](security.md#limits-for-each-client) take at most three quarters. All tails together have as much again, " +
        "where batches count four times while they are sent: a tail waits for it, and sends heartbeats meanwhile",
    },
    answerStallMaxMs: {
      help: "longest time that a client may take no byte of an answer",
      docs:
        "longest time that a client may take no byte of an answer; then it is disconnected. Tails may pause for any time, but " +
        "at most 10 s while others wait for their memory (`answers_max_bytes`)",
    },
    tailMaxStreams: { help: "most streams in one tail" },
    tailHeartbeatMs: { help: "interval of heartbeats in an idle tail" },
    requestMaxBytes: { help: "largest request body, compressed and uncompressed" },
    streamsMax: { help: "most streams" },
    streamCreationsMaxPerS: { help: "most streams that one client creates in a second" },
    clientConnectionsMax: { help: "most connections from the address of one client" },
    clientCallsMax: { help: "most open calls of one client, tails included" },
    clientTailsMax: { help: "most open tails of one client" },
    clientRequestsMaxPerS: { help: "most requests of one client in a second" },
    clientAppendsMaxBytesPerS: { help: "most bytes that one client appends in a second" },
    storedMaxBytes: { help: "most stored bytes of all streams together" },
    appendQueueMaxBytes: { help: "most bytes of appends that wait to be written, all streams together" },
    appendStreamMaxInFlight: { help: "most unanswered appends of one AppendStream call" },
    leaderMaxWaitMs: { help: "longest wait of a request for a leader" },
    forwardMaxMs: { help: "longest wait for another node's answer to a forwarded request" },
  }),
} as const satisfies Record<string, Entry>;

type Entries = typeof entries;
export type SettingKey = keyof Entries;
type KeyWithDefault = { [Key in SettingKey]: Entries[Key] extends { default: string } ? Key : never }[SettingKey];
type ValueOf<Of extends Entry> = Of extends { choices: readonly (infer Choice)[] } ? Choice : ValueOfKind<Of["kind"]>;

/** The values in force. Sizes are in bytes, times in seconds, and `none` is 0. */
export type Settings = { readonly [Key in KeyWithDefault]: ValueOf<Entries[Key]> } & {
  readonly [Key in Exclude<SettingKey, KeyWithDefault>]?: ValueOf<Entries[Key]>;
};

/** An entry with its names. */
export interface Setting extends Entry {
  readonly key: SettingKey;
  /** In the file, and after the `--` of the flag. */
  readonly name: string;
  readonly variable: string;
}

export const settings: readonly Setting[] = Object.entries<Entry>(entries).map(([key, entry]) => {
  const name = key.replace(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`);
  const variable = `TAILRACE_${name.replaceAll("-", "_").toUpperCase()}`;
  return { ...entry, key: key as SettingKey, name, variable };
});

type LimitEntry = Entry & { readonly kind: "size" | "count"; readonly default: string };

/** The defaults and bounds of limits are those of `createNode`. */
function limitEntries(texts: Record<keyof Limits, Pick<Entry, "help" | "docs">>): Record<keyof Limits, LimitEntry> {
  const all = (Object.keys(texts) as (keyof Limits)[]).map((limit): [string, LimitEntry] => {
    const kind = /Bytes(PerS)?$/.test(limit) ? "size" : "count";
    const takesNone = optionalLimits.includes(limit);
    const max = limitsAtMost[limit];
    const bounds = max === undefined ? { min: 1 } : { min: 1, max };
    const byDefault = defaultLimits[limit] === 0 ? "none" : kinds[kind].format(defaultLimits[limit]);
    const help = takesNone ? `${texts[limit].help}; none: no limit` : texts[limit].help;
    // With a longer placeholder, Commander has no room to wrap the help in 80 columns.
    const entry = { group: "limits", kind, placeholder: "n", default: byDefault, takesNone, help } as const;
    return [limit, { ...texts[limit], ...bounds, ...entry }];
  });
  return Object.fromEntries(all) as Record<keyof Limits, LimitEntry>;
}
