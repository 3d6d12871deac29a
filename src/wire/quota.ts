import { create } from "@bufbuild/protobuf";
import { type Quota, quotaPattern } from "../model/quota.ts";
import { type Quota as QuotaMessage, QuotaSchema } from "./gen/tailrace/v1/stream_pb.ts";
import { fromPosition, toPosition } from "./position.ts";

export function quotaMessage(quota: Quota): QuotaMessage {
  return create(QuotaSchema, {
    prefix: quotaPattern(quota),
    maxStreams: fromPosition(quota.maxStreams),
    maxBytes: fromPosition(quota.maxBytes),
    maxLifetimeS: fromPosition(quota.maxLifetimeS),
    maxRetentionAgeS: fromPosition(quota.maxRetentionAgeS),
    maxRetentionBytes: fromPosition(quota.maxRetentionBytes),
  });
}

export function quotaIn(message: QuotaMessage = create(QuotaSchema)): Quota {
  return {
    prefix: message.prefix.replace(/\*$/, ""),
    maxStreams: toPosition(message.maxStreams, "quota.max_streams"),
    maxBytes: toPosition(message.maxBytes, "quota.max_bytes"),
    maxLifetimeS: toPosition(message.maxLifetimeS, "quota.max_lifetime_s"),
    maxRetentionAgeS: toPosition(message.maxRetentionAgeS, "quota.max_retention_age_s"),
    maxRetentionBytes: toPosition(message.maxRetentionBytes, "quota.max_retention_bytes"),
  };
}
