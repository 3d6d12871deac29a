/**
 * Every setting of a node. Each entry defines the setting's flag, its variable, its name in the config file, and its
 * rows in `tailrace config show` and docs/reference/settings.md. After a change, run `npm run generate`.
 * @module
 */
import { defaultLimits, type Limits, limitsAtMost, optionalLimits } from "../../model/limits.ts";
import { logLevels } from "../../model/log-levels.ts";
import { streamSettings } from "../../model/stream-settings.ts";
import { type KindName, kinds, type ValueOfKind } from "./kinds.ts";

/** Headings in the help and in the docs. */
export const groups = {
  node: "Node and storage",
  cluster: "For a cluster",
  certificates: "Certificates (PEM files, reloaded when they change)",
  open: "For a node that is deliberately unsecured and reachable from other machines",
  tokens: "Tokens (JWT) from an identity provider, sent in the authorization header",
  push: "Push to HTTP endpoints, off without a key",
  archive: "Archive for streams that outgrow a disk, off without a location",
  traces: "Traces (OpenTelemetry), off without an endpoint",
  limits: "Limits (if a request exceeds a limit, the error names it)",
} as const;

export interface Entry {
  readonly group: keyof typeof groups;
  readonly kind: KindName;
  /** The default value, as a user would write it. A setting without a default may be unset. */
  readonly default?: string;
  readonly help: string;
  /** Replaces `help` in the docs. Markdown. */
  readonly docs?: string;
  /** Overrides the kind's placeholder in the help. */
  readonly placeholder?: string;
  /** The allowed values, for a setting of kind `choice`. */
  readonly choices?: readonly string[];
  /** Bounds of a number, in bytes, seconds or as a count. */
  readonly min?: number;
  readonly max?: number;
  /** Whether `none` and 0 are accepted, which turn the setting off. */
  readonly takesNone?: boolean;
  /** Neither `config show` nor an error prints the value. */
  readonly isSecret?: boolean;
}

const shrinks = "The default is lower [with less than 2 GiB](client-limits.md#memory)";

/**
 * Names are derived from the keys: `logLevel` becomes the flag `--log-level`, the variable `TAILRACE_LOG_LEVEL` and the
 * name `log-level` in the file.
 */
const entries = {
  data: { group: "node", kind: "folder", default: "./data", help: "data folder, created if it does not exist" },
  listen: {
    group: "node",
    kind: "address",
    default: "127.0.0.1:8400",
    help: "address to listen on; port 0 picks a free port",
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
    help: "default for new streams: start a new segment at this size",
    min: streamSettings.segmentMaxBytes.min,
    max: streamSettings.segmentMaxBytes.max,
  },
  segmentMaxAge: {
    group: "node",
    kind: "time",
    default: "7d",
    help: "default for new streams: start a new segment at this age",
    min: streamSettings.segmentMaxAgeS.min,
    max: streamSettings.segmentMaxAgeS.max,
  },
  retentionBytes: {
    group: "node",
    kind: "size",
    default: "none",
    takesNone: true,
    help: "default for new streams: keep at least this much data, and delete older segments",
    min: streamSettings.retentionBytes.min,
    max: streamSettings.retentionBytes.max,
  },
  retentionAge: {
    group: "node",
    kind: "time",
    default: "none",
    takesNone: true,
    help: "default for new streams: delete segments whose newest record is older than this",
    min: streamSettings.retentionAgeS.min,
    max: streamSettings.retentionAgeS.max,
  },
  retentionInterval: { group: "node", kind: "time", default: "10s", help: "interval of retention checks" },
  journalFiles: {
    group: "node",
    kind: "count",
    default: "4",
    min: 2,
    help: "maximum number of journal files, 2 or more",
  },
  journalFileBytes: {
    group: "node",
    kind: "size",
    min: 1 << 20,
    default: "64MiB",
    help: "size of a journal file, a multiple of 1 MiB; the default grows with a --streams-max of up to 200000",
    docs: "size of a journal file, a multiple of 1 MiB; at most 4 GiB for all files together. With a `streams_max` of up to 200,000, the default is at least 2 KiB per stream",
  },
  scrubBytesPerS: {
    group: "node",
    kind: "size",
    default: "8MiB",
    takesNone: true,
    help: "bytes per second that the node reads to check its stored data for corruption",
  },
  shutdownGrace: { group: "node", kind: "time", default: "25s", help: "time limit for a clean stop" },
  nodeId: {
    group: "node",
    kind: "name",
    placeholder: "id",
    help: "name of the node, stored in the data folder at the first start (default: random)",
    docs:
      "name of the node, standalone or not: 1 to 63 characters of `a-z A-Z 0-9 . " +
      "_ -`. The first start stores it in the data folder; the default is a random id. " +
      "A later start with a different id is rejected",
  },
  connectionsMax: {
    group: "node",
    kind: "count",
    default: "10000",
    min: 1,
    help: "maximum connections of all clients; over HTTP/1.1, each live reader needs one",
  },
  console: { group: "node", kind: "switch", default: "on", help: "whether the node serves the console at /console/" },
  corsOrigins: {
    group: "node",
    kind: "origins",
    help:
      "origins whose web pages may call the node, such as https://app.example, or '*' (default: " +
      "all, or only local pages if the node listens on loopback)",
    docs:
      "origins whose web pages may call the node, such as `https://app.example`, or `'*'` for all. " +
      "By default all origins are allowed, or only local ones if the node listens on loopback",
  },

  peerListen: {
    group: "cluster",
    kind: "address",
    help: "address to listen on for other nodes; without it the node is standalone",
    docs:
      "address to listen on for other nodes; without `peer-cert`, anyone who can reach " +
      "it can act as a node of the cluster",
  },
  seeds: {
    group: "cluster",
    kind: "seeds",
    help: "addresses of other nodes: NAME[:PORT],ADDRESS[:PORT],[IPV6][:PORT]",
    docs:
      "addresses of other nodes: names (with all their A and AAAA records) or IP addresses, IPv6 in brackets; the " +
      "default port is this node's peer port",
  },
  bootstrapExpect: {
    group: "cluster",
    kind: "count",
    help: "if there is no cluster yet, form one when this many nodes are up",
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
    help: "role of the node; an observer copies all streams and never votes",
    docs: "a `voter` is eligible to vote; an `observer` keeps a copy of all streams and never votes",
  },
  votersWanted: {
    group: "cluster",
    kind: "count",
    default: "3",
    help: "target number of voters; nodes that join become voters until it is reached",
    docs: "nodes that join become voters up to this number; the highest among the running nodes counts, except observers and removed nodes",
  },
  advertisePeer: {
    group: "cluster",
    kind: "reachableAddress",
    help: "address at which other nodes reach this one (default: from --peer-listen)",
    docs:
      "address at which other nodes reach the peer port. Defaults to `peer-listen`, or to the machine's " +
      "first non-loopback address if that is a wildcard",
  },
  advertiseApi: {
    group: "cluster",
    kind: "reachableUrl",
    help: "URL at which clients reach the node (default: from --listen)",
    docs: "URL at which clients reach the node; other nodes refer clients to it. Defaults to the address of `listen`",
  },

  tlsCert: { group: "certificates", kind: "file", help: "server certificate; enables TLS for clients" },
  tlsKey: { group: "certificates", kind: "file", help: "private key of the server certificate" },
  clientCa: {
    group: "certificates",
    kind: "file",
    help: "authorities that issue client certificates; the node then serves only authenticated callers",
  },
  peerCert: { group: "certificates", kind: "file", help: "peer certificate; enables TLS between nodes" },
  peerKey: { group: "certificates", kind: "file", help: "private key of the peer certificate" },
  peerCa: { group: "certificates", kind: "file", help: "authorities that issue peer certificates" },
  tlsMode: {
    group: "certificates",
    kind: "choice",
    choices: ["required", "optional"],
    placeholder: "mode",
    default: "required",
    help: "whether connections must use TLS; use optional while migrating a cluster to TLS",
  },
  trustedProxies: {
    group: "certificates",
    kind: "ranges",
    help:
      "addresses and CIDR ranges of your proxies, which terminate TLS and report the " +
      "client's address in X-Forwarded-For",
  },
  proxyProtocolFrom: {
    group: "certificates",
    kind: "ranges",
    help: "addresses and CIDR ranges of your TCP proxies, which report the client's address by the PROXY protocol",
  },

  insecureNoTls: { group: "open", kind: "flag", default: "off", help: "don't warn that connections are not encrypted" },
  insecureNoAuthentication: {
    group: "open",
    kind: "flag",
    default: "off",
    help: "don't warn that callers are not authenticated",
  },

  jwtKeys: { group: "tokens", kind: "urlOrFile", help: "public keys (JWKS) of the identity provider" },
  jwtIssuers: { group: "tokens", kind: "list", help: "issuers to accept, as in the iss claim" },
  jwtIssuerKeys: {
    group: "tokens",
    kind: "issuerKeys",
    help: "issuers that each have their own key set, as ISSUER=URL or ISSUER=FILE",
  },
  jwtUserIssuers: {
    group: "tokens",
    kind: "list",
    help: "issuers whose subjects get the smaller limits of users, such as --user-calls-max",
    docs: "issuers whose subjects get the smaller [limits of users](client-limits.md#users)",
  },
  jwtAudiences: { group: "tokens", kind: "list", help: "audiences to accept, as in the aud claim" },
  jwtAudienceClaim: {
    group: "tokens",
    kind: "list",
    help: "claim with the audience instead of aud, such as azp; of several, the first that a token has",
  },
  jwtRolesClaim: {
    group: "tokens",
    kind: "text",
    placeholder: "name",
    help: "claim with the caller's roles, for role:NAME in the access policy",
  },

  pushKey: {
    group: "push",
    kind: "file",
    help: "file with the key that seals the secrets of subscriptions, the same on all nodes; enables push",
    docs: "file with the [key](security.md#push) that seals the secrets of subscriptions, the same on all nodes; enables push",
  },
  pushAllow: {
    group: "push",
    kind: "ranges",
    help: "addresses and CIDR ranges that subscriptions may call besides public ones, also by plain HTTP",
  },

  archive: {
    group: "archive",
    kind: "bucketOrFolder",
    help: "s3://BUCKET/PREFIX or a shared folder, the same on all nodes; enables local retention",
    docs: "`s3://BUCKET/PREFIX` or a shared folder, the same on all nodes; enables [local retention](archive.md)",
  },
  archiveCacheBytes: {
    group: "archive",
    kind: "size",
    default: "64MiB",
    min: 16 << 20,
    help: "memory for objects that were read from the archive",
    docs: `memory for objects that were read from the archive. ${shrinks}`,
  },
  archiveSweepInterval: {
    group: "archive",
    kind: "time",
    default: "1d",
    min: 1,
    help: "deleted records leave the archive after one or two of these intervals",
  },

  traceEndpoint: {
    group: "traces",
    kind: "url",
    help: "OTLP/HTTP receiver, such as http://collector:4318",
    docs:
      "OTLP/HTTP receiver of [traces](tracing.md), such as `http://collector:4318`; a " +
      "URL without a path gets `/v1/traces`",
  },
  traceSampleRatio: {
    group: "traces",
    kind: "ratio",
    default: "0.01",
    help: "fraction of calls that are traced, 0 to 1",
  },
  traceCallerMaxPerS: {
    group: "traces",
    kind: "count",
    default: "100",
    takesNone: true,
    help: "maximum calls per second that are traced at the caller's request; 0 ignores such requests",
  },
  traceHeaders: {
    group: "traces",
    kind: "headers",
    isSecret: true,
    help: "headers for the receiver: NAME=VALUE,... with percent-encoded values",
  },

  ...limitEntries({
    batchMaxBytes: { help: "maximum payload size of a batch" },
    recordMaxBytes: { help: "maximum encoded size of a record, with key, value, headers and time" },
    batchMaxRecords: { help: "maximum records in a batch" },
    jsonBatchMaxRecords: { help: "maximum records in a batch of a JSON stream, if above batch_max_records" },
    recordMaxHeaders: { help: "maximum headers in a record" },
    readMaxBytes: {
      help: "maximum size of the batches in one response",
      docs: "maximum size of the batches in one response; caps the `max_bytes` of a read",
    },
    readMaxWaitMs: { help: "maximum time that a long poll waits for its first record" },
    answersMaxBytes: {
      help: "maximum size of the responses that clients have not received yet; further reads wait",
      docs: `maximum size of the large responses that clients have not received yet; further reads wait. ${shrinks}`,
    },
    answerStallMaxMs: {
      help: "maximum time that a client may pause while reading a response",
      docs:
        "maximum time that a client may stop reading a response before it is disconnected. " +
        "A tail may pause indefinitely, unless [others need its memory](client-limits.md#memory)",
    },
    tailMaxStreams: { help: "maximum streams in one tail" },
    tailHeartbeatMs: { help: "interval of heartbeats in an idle tail" },
    requestMaxBytes: { help: "maximum size of a request body, before and after decompression" },
    streamsMax: {
      help: "maximum number of streams; memory and inodes may allow fewer",
      docs: "maximum number of streams. [Memory and inodes](production.md#streams) may allow fewer",
    },
    streamCreationsMaxPerS: { help: "maximum streams that one client creates per second" },
    overloadDelayMs: {
      help: "lasting event loop delay above which new streams are rejected",
      docs: "lasting event loop delay above which [new streams are rejected](client-limits.md#overload)",
    },
    clientConnectionsMax: { help: "maximum connections from one client address" },
    clientCallsMax: { help: "maximum open calls of one client, tails included" },
    clientTailsMax: { help: "maximum open tails of one client" },
    clientRequestsMaxPerS: { help: "maximum requests of one client per second" },
    clientAppendsMaxBytesPerS: { help: "maximum bytes that one client appends per second" },
    userCallsMax: { help: "maximum open calls of one user of --jwt-user-issuers" },
    userRequestsMaxPerS: { help: "maximum requests of one such user per second" },
    userAppendsMaxBytesPerS: { help: "maximum bytes that one such user appends per second" },
    clientShareMaxPercent: {
      help: "maximum share of the cursors, groups, delayed records, subscriptions and access tokens that one authenticated client creates",
    },
    storedMaxBytes: { help: "maximum size of the stored data, across all streams" },
    appendQueueMaxBytes: {
      help: "maximum size of the appends that are arriving or wait to be written, across all streams",
      docs: `maximum size of the appends that are arriving or wait to be written, across all streams. ${shrinks}`,
    },
    appendStreamMaxInFlight: { help: "maximum unacknowledged appends of one AppendStream call" },
    leaderMaxWaitMs: { help: "maximum time that a request waits for a leader" },
    forwardMaxMs: { help: "maximum time to wait for the response to a forwarded request" },
  }),
} as const satisfies Record<string, Entry>;

type Entries = typeof entries;
export type SettingKey = keyof Entries;
type KeyWithDefault = { [Key in SettingKey]: Entries[Key] extends { default: string } ? Key : never }[SettingKey];
type ValueOf<Of extends Entry> = Of extends { choices: readonly (infer Choice)[] } ? Choice : ValueOfKind<Of["kind"]>;

/** The effective values. Sizes are in bytes, times in seconds, and `none` is 0. */
export type Settings = { readonly [Key in KeyWithDefault]: ValueOf<Entries[Key]> } & {
  readonly [Key in Exclude<SettingKey, KeyWithDefault>]?: ValueOf<Entries[Key]>;
};

/** An entry, with the names that are derived from its key. */
export interface Setting extends Entry {
  readonly key: SettingKey;
  /** The name in the config file, and the flag without its `--`. */
  readonly name: string;
  readonly variable: string;
}

export const settings: readonly Setting[] = Object.entries<Entry>(entries).map(([key, entry]) => {
  const name = key.replace(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`);
  const variable = `TAILRACE_${name.replaceAll("-", "_").toUpperCase()}`;
  return { ...entry, key: key as SettingKey, name, variable };
});

type LimitEntry = Entry & { readonly kind: "size" | "count"; readonly default: string };

/** Builds the entries for the limits. Their defaults and bounds are the ones that `createNode` uses. */
function limitEntries(texts: Record<keyof Limits, Pick<Entry, "help" | "docs">>): Record<keyof Limits, LimitEntry> {
  const all = (Object.keys(texts) as (keyof Limits)[]).map((limit): [string, LimitEntry] => {
    const kind = /Bytes(PerS)?$/.test(limit) ? "size" : "count";
    const takesNone = optionalLimits.includes(limit);
    const max = limitsAtMost[limit];
    const bounds = max === undefined ? { min: 1 } : { min: 1, max };
    const defaultValue = defaultLimits[limit] === 0 ? "none" : kinds[kind].format(defaultLimits[limit]);
    const help = takesNone ? `${texts[limit].help}; "none" disables the limit` : texts[limit].help;
    // With a longer placeholder, Commander has too little space to wrap the help in 80 columns.
    const entry = { group: "limits", kind, placeholder: "n", default: defaultValue, takesNone, help } as const;
    return [limit, { docs: texts[limit].help, ...texts[limit], ...bounds, ...entry }];
  });
  return Object.fromEntries(all) as Record<keyof Limits, LimitEntry>;
}
