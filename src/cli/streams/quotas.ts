/**
 * `tailrace quotas`: the limits of prefixes, and their usage.
 * @module
 */
import { formatBytes, formatCount, formatDuration } from "../../base/units.ts";
import type { NodeClient } from "../../client/index.ts";
import { hasVariable } from "../../model/pattern-template.ts";
import type { Quota, QuotaUsage } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { quotaIn } from "../../wire/quota.ts";
import { distinctUsage, lookUpUsage, withFinalSlash } from "../../wire/quota-lookup.ts";
import { withCluster } from "../common/cluster-connection.ts";
import type { ClientOptions } from "../common/declare.ts";
import { CommandError, exitCodes } from "../common/exit.ts";
import { isOlderNode } from "../common/failure.ts";
import { notice } from "../common/notice.ts";
import { jsonLine, printResult, standardOutput } from "../common/output.ts";
import { columns } from "../common/table.ts";

type LimitOptions = { readonly [Flag in "streams" | "bytes" | "lifetime" | "retention" | "retentionBytes"]?: number };

export async function setQuota(prefix: string, options: ClientOptions & LimitOptions): Promise<void> {
  const limits = {
    maxStreams: limitOf(options.streams),
    maxBytes: limitOf(options.bytes),
    maxLifetimeS: limitOf(options.lifetime),
    maxRetentionAgeS: limitOf(options.retention),
    maxRetentionBytes: limitOf(options.retentionBytes),
  };
  if (Object.values(limits).every((limit) => limit === 0n)) {
    throw new CommandError("no limit was given. Add --help to see the limits.", exitCodes.usage);
  }
  const { quota, warning } = await withQuotas(options.server, ({ streams }) =>
    streams.setQuota({ quota: { prefix, ...limits } }),
  );
  await printResult(options, jsonOf(quota), `set the quota of ${lineOf(quota)}`);
  if (warning) notice(`${warning}.`);
}

export async function removeQuota(prefix: string, options: ClientOptions): Promise<void> {
  const { quota, existed } = await withQuotas(options.server, ({ streams }) => streams.setQuota({ quota: { prefix } }));
  const text = existed ? `removed the quota of ${quota?.prefix}` : `${quota?.prefix} has no quota`;
  await printResult(options, { prefix: quota?.prefix, existed }, text);
}

export async function listQuotas({ server, json }: ClientOptions): Promise<void> {
  const { quotas } = await withQuotas(server, ({ streams }) => streams.listQuotas({}));
  await standardOutput().write(quotas.map((each) => (json ? jsonLine(jsonOf(each)) : `${lineOf(each)}\n`)).join(""));
  if (quotas.length === 0 && !json) notice("no prefix has a quota");
}

export async function showUsage(
  prefix: string | undefined,
  { server, json, limit }: ClientOptions & { readonly limit: number },
): Promise<void> {
  const { usage, total } = await withQuotas(server, (client) => findUsage(client, prefix ?? "", limit));
  const rows = usage.map(({ prefix, streams, storedBytes, quota }) => ({
    prefix,
    streams: Number(streams),
    storedBytes: Number(storedBytes),
    quota: jsonOf(quota),
  }));
  if (json) return await standardOutput().write(rows.map((row) => jsonLine(row)).join(""));
  if (rows.length === 0)
    return notice("no stream there counts against a quota, or you may not view all streams that share it");
  const cells = rows.map(({ prefix, streams, storedBytes, quota }) => [
    prefix,
    shareOf(streams, quota.maxStreams, formatCount),
    shareOf(storedBytes, quota.maxBytes, formatBytes),
    quota.prefix,
  ]);
  await standardOutput().write(`${columns([["PREFIX", "STREAMS", "STORED", "QUOTA"], ...cells])}\n`);
  if (total > rows.length) notice(`these are the largest of ${formatCount(total)} prefixes. Raise --limit to see more`);
}

async function findUsage(
  { streams, access }: NodeClient,
  typed: string,
  limit: number,
): Promise<{ usage: QuotaUsage[]; total: number }> {
  const prefix = withFinalSlash(typed);
  if (hasVariable(typed)) return await streams.listQuotaUsage({ quota: typed.replace(/(?<!\{name)\}$/, "}/"), limit });
  const { permissions, unrestricted } = await access.getCaller({});
  const seesAll = unrestricted || permissions.some(({ operation }) => operation === "observe");
  if (seesAll && prefix === "") return await streams.listQuotaUsage({ limit });
  const rows = await lookUpUsage(typed, permissions, (each) => streams.getQuotaUsage({ prefix: each }));
  let omitted = 0;
  for (const quota of seesAll ? (await streams.listQuotas({})).quotas : []) {
    if (!quota.prefix.startsWith(prefix)) continue;
    const { usage, total } = await streams.listQuotaUsage({ quota: quota.prefix, limit });
    rows.push(...usage);
    omitted += total - usage.length;
  }
  const usage = distinctUsage(rows);
  return { usage: usage.slice(0, limit), total: usage.length + omitted };
}

async function withQuotas<T>(server: ClientOptions["server"], call: (client: NodeClient) => Promise<T>): Promise<T> {
  return await withCluster(server, call).catch((error: unknown) => {
    if (!isOlderNode(error)) throw error;
    throw new CommandError("this node runs an older version without quotas. Upgrade all nodes first.");
  });
}

/** In a request, 0 means no limit, which is the opposite of what `--bytes 0` says. */
function limitOf(flag: number | undefined): bigint {
  if (flag === 0) throw new CommandError("a limit can't be 0. For no limit, omit its flag.", exitCodes.usage);
  return BigInt(flag ?? 0);
}

function shareOf(used: number, max: number, format: (value: number) => string): string {
  return max === 0 ? format(used) : `${format(used)} of ${format(max)}`;
}

function jsonOf(message: Quota | undefined) {
  return { ...quotaIn(message), prefix: message?.prefix ?? "" };
}

function lineOf(message: Quota | undefined): string {
  const { prefix, maxStreams, maxBytes, maxLifetimeS, maxRetentionAgeS, maxRetentionBytes } = jsonOf(message);
  const limits = [
    maxStreams && `streams ${formatCount(maxStreams)}`,
    maxBytes && `bytes ${formatBytes(maxBytes)}`,
    maxLifetimeS && `lifetime ${formatDuration(maxLifetimeS * 1000)}`,
    maxRetentionAgeS && `retention ${formatDuration(maxRetentionAgeS * 1000)}`,
    maxRetentionBytes && `retention bytes ${formatBytes(maxRetentionBytes)}`,
  ];
  return `${prefix}: ${limits.filter(Boolean).join(", ")}`;
}
