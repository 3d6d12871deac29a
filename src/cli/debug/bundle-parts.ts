/**
 * Collects the files of a bundle. A part that is unavailable is listed as missing, and doesn't stop the others.
 * @module
 */
import { type DescMessage, type MessageShape, toJson } from "@bufbuild/protobuf";
import { formatCount } from "../../base/units.ts";
import { RequestError } from "../../client/index.ts";
import type { StatusResponse } from "../../cluster/diagnosis/overview.ts";
import { redacted, redactedJson } from "../../model/redact.ts";
import { ServerState } from "../../wire/gen/tailrace/v1/cluster_pb.ts";
import { CursorSchema, GroupSchema } from "../../wire/gen/tailrace/v1/consumer_pb.ts";
import { GetDiagnosticsResponseSchema } from "../../wire/gen/tailrace/v1/debug_pb.ts";
import { SubscriptionSchema } from "../../wire/gen/tailrace/v1/push_pb.ts";
import { type Stream, StreamSchema } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { overview } from "../cluster/ask-nodes.ts";
import { statusJson, statusText } from "../cluster/printer.ts";
import { type CommandClient, pagesOf } from "../common/connection.ts";
import type { ClientOptions } from "../common/declare.ts";
import type { Failover } from "../common/failover.ts";
import { columns } from "../common/table.ts";
import { callMaxMs, callNode, type Discovery, outcomeOf, type Target, whyOf } from "./nodes.ts";
import { cpuProfileOf, heapOf, heapText } from "./profiles.ts";

export interface BundleFile {
  readonly path: string;
  /** Describes the contents. */
  readonly about: string;
  readonly text: string;
}

export interface Missing {
  readonly what: string;
  readonly why: string;
}

export interface Parts {
  readonly files: BundleFile[];
  readonly missing: Missing[];
}

export interface PartsOptions extends ClientOptions {
  /** Milliseconds. */
  readonly cpuProfile?: number;
  readonly heap?: boolean;
}

/** Maximum number of streams in a bundle. The same limit applies to cursors and to groups. */
const listedMax = 100_000;
const pageSize = 1000;
const limit = { timeoutMs: callMaxMs };

export async function collectParts({ targets, answer, entry }: Discovery, options: PartsOptions): Promise<Parts> {
  const parts: Parts = { files: [], missing: [] };
  // Collect the nodes' logs and metrics first, before the bundle's other calls show up in them.
  const answered = await Promise.all(targets.map((target) => addNode(parts, target)));
  const reached = targets.filter((_, at) => answered[at]);
  if (answer instanceof RequestError) {
    parts.missing.push({ what: "the cluster, its streams and the other nodes", why: whyOf(answer) });
  } else {
    await addCluster(parts, answer);
    await addLists(parts, entry, Number(answer.cluster?.streams ?? 0n));
  }
  const { cpuProfile: durationMs } = options;
  if (durationMs !== undefined) {
    const profile = (target: Target) =>
      addFile(parts, `${folderOf(target)}/cpu.cpuprofile`, "a CPU profile", cpuProfileOf(target, durationMs));
    await Promise.all(reached.map(profile));
  }
  // One node at a time, because a node pauses while it takes a heap snapshot.
  for (const target of options.heap ? reached : []) {
    await addFile(parts, `${folderOf(target)}/heap.txt`, "objects on the heap, by type", heapOf(target).then(heapText));
  }
  parts.files.sort((a, b) => (a.path < b.path ? -1 : 1));
  parts.missing.sort((a, b) => (a.what < b.what ? -1 : 1));
  return parts;
}

/** Adds the files of one node. Resolves with false if the node didn't answer. */
async function addNode(parts: Parts, target: Target): Promise<boolean> {
  const [folder, request] = [folderOf(target), { nodeId: target.id }];
  const diagnosed = await outcomeOf(callNode(target, ({ debug }) => debug.getDiagnostics(request, limit)));
  if (!diagnosed.ok) {
    parts.missing.push({ what: `${folder}/`, why: diagnosed.why });
    return false;
  }
  const { settings, metrics } = diagnosed.value;
  const facts = toJson(GetDiagnosticsResponseSchema, { ...diagnosed.value, settings: [], metrics: "" });
  const rows = settings.map(({ name, value, source }) => [name, redacted(value) || "-", source]);
  parts.files.push(
    {
      path: `${folder}/node.json`,
      about: "version, runtime, memory, disk, limits",
      text: `${redactedJson(facts, 2)}\n`,
    },
    { path: `${folder}/metrics.txt`, about: "all metrics", text: redacted(metrics) },
  );
  const path = `${folder}/settings.txt`;
  const table = `${columns([["SETTING", "VALUE", "SOURCE"], ...rows])}\n`;
  if (rows.length === 0) parts.missing.push({ what: path, why: "the node is embedded in another program" });
  else parts.files.push({ path, about: "effective settings", text: table });

  const log = await outcomeOf(callNode(target, ({ debug }) => debug.getRecentLog(request, limit)));
  if (log.ok) {
    const { lines, omitted } = log.value;
    const about = `the last ${formatCount(lines.length)} of ${formatCount(lines.length + Number(omitted))} log lines`;
    parts.files.push({ path: `${folder}/log.ndjson`, about, text: lines.map((line) => `${line}\n`).join("") });
  } else parts.missing.push({ what: `${folder}/log.ndjson`, why: log.why });
  return true;
}

/** Escapes the id, because a node may be named `..`. */
function folderOf({ id }: Pick<Target, "id">): string {
  return `nodes/${encodeURIComponent(id).replace(/^\./, "%2E") || "unknown"}`;
}

async function addCluster(parts: Parts, answer: StatusResponse): Promise<void> {
  const seen = await overview(answer);
  const json = `${redactedJson(statusJson(seen, Date.now()), 2)}\n`;
  parts.files.push(
    { path: "cluster.txt", about: "tailrace cluster status", text: redacted(statusText(seen, Date.now())) },
    { path: "cluster.json", about: "the status with each node's version", text: json },
  );
  for (const server of answer.servers.filter(({ state }) => state === ServerState.LEFT)) {
    parts.missing.push({ what: `${folderOf(server)}/`, why: "the node was stopped" });
  }
}

type Page = (client: CommandClient, pageToken: string) => Promise<{ lines: string[]; nextPageToken: string }>;

async function addLists(parts: Parts, entry: Failover, streamCount: number): Promise<void> {
  const streams: Page = async (client, pageToken) => {
    const page = await client.streams.listStreams({ pageSize, pageToken }, limit);
    return { ...page, lines: page.streams.map((stream) => lineOf(StreamSchema, withoutSecrets(stream))) };
  };
  const cursors: Page = async (client, pageToken) => {
    const page = await client.consumers.listCursors({ pageSize, pageToken }, limit);
    return { ...page, lines: page.cursors.map((cursor) => lineOf(CursorSchema, cursor)) };
  };
  const groups: Page = async (client, pageToken) => {
    const page = await client.consumers.listGroups({ pageSize, pageToken }, limit);
    return { ...page, lines: page.groups.map((group) => lineOf(GroupSchema, group)) };
  };
  const subscriptions: Page = async (client, pageToken) => {
    const page = await client.push.listSubscriptions({ pageSize, pageToken }, limit);
    return { ...page, lines: page.subscriptions.map((subscription) => lineOf(SubscriptionSchema, subscription)) };
  };
  const [listed] = await Promise.all(
    Object.entries({ streams, cursors, groups, subscriptions }).map(([name, page]) =>
      addList(parts, entry, name, page),
    ),
  );
  if (listed !== undefined && listed < streamCount) {
    const counts = `${formatCount(streamCount - listed)} of ${formatCount(streamCount)}`;
    const what = `${counts} streams, and their cursors and groups`;
    parts.missing.push({ what, why: "you lack permission to read them, or they were just deleted" });
  }
}

/** Removes the fence token, which lets its holder write, and the digest, which is derived from the records. */
function withoutSecrets(stream: Stream): Stream {
  return { ...stream, fence: new Uint8Array(), digest: new Uint8Array() };
}

function lineOf<Schema extends DescMessage>(schema: Schema, message: MessageShape<Schema>): string {
  return `${redactedJson(toJson(schema, message))}\n`;
}

/** Keeps the pages received before a failure. Resolves with the number of items if the list is complete. */
async function addList(parts: Parts, entry: Failover, name: string, page: Page): Promise<number | undefined> {
  const lines: string[] = [];
  const listAll = async (client: CommandClient) => {
    for await (const next of pagesOf((pageToken) => page(client, pageToken))) {
      lines.push(...next.lines);
      if (lines.length >= listedMax) return next.nextPageToken === "";
    }
    return true;
  };
  const outcome = await outcomeOf(entry.withClient(listAll));
  const path = `${name}.ndjson`;
  if (outcome.ok || lines.length > 0) {
    parts.files.push({ path, about: `metadata of ${name}: ${formatCount(lines.length)}`, text: lines.join("") });
  }
  if (outcome.ok && outcome.value) return lines.length;
  const why = outcome.ok ? `a bundle lists at most ${formatCount(listedMax)} ${name}` : outcome.why;
  parts.missing.push({ what: lines.length === 0 ? path : `the rest of ${path}`, why });
  return undefined;
}

async function addFile(parts: Parts, path: string, about: string, text: Promise<string>): Promise<void> {
  const outcome = await outcomeOf(text);
  if (outcome.ok) parts.files.push({ path, about, text: outcome.value });
  else parts.missing.push({ what: path, why: outcome.why });
}
