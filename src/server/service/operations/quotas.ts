/**
 * The operations of StreamService that concern quotas.
 * @module
 */
import { create } from "@bufbuild/protobuf";
import { invalidField } from "../../../model/errors.ts";
import { hasVariable } from "../../../model/pattern-template.ts";
import {
  checkedQuotaPrefix,
  hasLimits,
  isPerStream,
  listedPrefixesMax,
  type Quota,
  type QuotaUsage,
  quotaPattern,
} from "../../../model/quota.ts";
import { settingName } from "../../../model/setting-name.ts";
import { streamSettings } from "../../../model/stream-settings.ts";
import { warningOfDefaults, warningOfStreams } from "../../../stream/quotas/archived-bytes.ts";
import { checkRoomForRetention } from "../../../stream/quotas/bounds.ts";
import { checkSetting } from "../../../stream/settings.ts";
import { archiveFeature } from "../../../wire/features.ts";
import {
  type GetQuotaUsageRequest,
  GetQuotaUsageResponseSchema,
  type ListQuotasRequest,
  ListQuotasResponseSchema,
  type ListQuotaUsageRequest,
  ListQuotaUsageResponseSchema,
  type SetQuotaRequest,
  SetQuotaResponseSchema,
} from "../../../wire/gen/tailrace/v1/stream_pb.ts";
import { fromPosition } from "../../../wire/position.ts";
import { quotaIn, quotaMessage } from "../../../wire/quota.ts";
import type { Call } from "../call/call.ts";
import { type ApiContext, openCluster, openStreams } from "../context.ts";

const prefixesDefault = 20;
/** A bound has the range of its setting. */
const bounds = [
  ["maxLifetimeS", streamSettings.idleTtlS],
  ["maxRetentionAgeS", streamSettings.retentionAgeS],
  ["maxRetentionBytes", streamSettings.retentionBytes],
] as const;

export async function setQuota(api: ApiContext, request: SetQuotaRequest, call: Call) {
  const prefix = checkedQuotaPrefix(request.quota?.prefix ?? "", "quota.prefix");
  const quota = quotaIn(request.quota);
  for (const [key, setting] of bounds)
    checkSetting({ field: `quota.${settingName(key)}`, setting }, quota[key], api.limits);
  checkRoomForRetention(quota);
  if (isPerStream(quota) && quota.maxStreams > 0)
    throw invalidField(
      "quota.max_streams",
      "the quota applies to single streams",
      "Set it on the prefix without {name}",
    );
  const existed = (await currentQuotas(api, call)).all.some((each) => each.prefix === prefix);
  const warning = archiveWarning(api, quota);
  // Removing nothing must not rule out a downgrade.
  if (existed || hasLimits(quota)) await call.race(openCluster(api).propose({ kind: "quotaSet", quota }, call));
  return create(SetQuotaResponseSchema, { quota: quotaMessage(quota), existed, warning });
}

function archiveWarning(api: ApiContext, quota: Quota): string | undefined {
  if (quota.maxBytes === 0 || !openCluster(api).features.isUsed(archiveFeature)) return undefined;
  const streams = openStreams(api);
  for (const prefix of streams.defaults.keys()) {
    const warning = warningOfDefaults(quota, prefix, streams.defaults);
    if (warning !== undefined) return warning;
  }
  const hasStreams = streams.names({ prefix: quota.prefix.replace(/\{.*/, ""), limit: 1 }).streams.length > 0;
  return hasStreams ? warningOfStreams(quota) : undefined;
}

export async function listQuotas(api: ApiContext, _: ListQuotasRequest, call: Call) {
  return create(ListQuotasResponseSchema, { quotas: (await currentQuotas(api, call)).all.map(quotaMessage) });
}

export async function listQuotaUsage(api: ApiContext, { quota, limit }: ListQuotaUsageRequest, call: Call) {
  if (limit > listedPrefixesMax)
    throw invalidField("limit", `${limit} is more than ${listedPrefixesMax}`, "Use a lower limit");
  const prefix = quota === "" ? undefined : checkedQuotaPrefix(quota, "quota");
  const quotas = await currentQuotas(api, call);
  await call.race(quotas.refresh());
  const { usage, total } = await call.race(quotas.largest(limit || prefixesDefault, prefix));
  return create(ListQuotaUsageResponseSchema, { usage: usage.map(usageMessage), total });
}

export async function getQuotaUsage(api: ApiContext, request: GetQuotaUsageRequest, call: Call) {
  const prefix = checkedQuotaPrefix(request.prefix || "*", "prefix");
  if (hasVariable(prefix)) throw invalidField("prefix", "it has a variable", "Give its value, as in users/alice/");
  const quotas = await currentQuotas(api, call);
  // The pipeline filters the response. A caller who will see nothing must not cause a poll.
  const seesAny = quotas
    .usageOf(prefix)
    .some((usage) => api.permissions.allows(call, "view", quotaPattern(usage.quota, usage.prefix)));
  if (seesAny) await call.race(Promise.all([quotas.refresh(), quotas.summed(prefix)]));
  return create(GetQuotaUsageResponseSchema, { usage: quotas.usageOf(prefix).map(usageMessage) });
}

async function currentQuotas(api: ApiContext, call: Call) {
  await call.race(openStreams(api).caughtUp(call));
  return openStreams(api).quotas;
}

function usageMessage({ quota, prefix, streams, bytes }: QuotaUsage) {
  return {
    quota: quotaMessage(quota),
    prefix: quotaPattern(quota, prefix),
    streams: fromPosition(streams),
    storedBytes: fromPosition(bytes),
  };
}
