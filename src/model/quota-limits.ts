/** The names of a quota's limits in errors. Deleting streams or raising the quota makes room again. */
export const quotaLimits = { maxStreams: "quota_max_streams", maxBytes: "quota_max_bytes" } as const;

export function isQuotaLimit(name: string | undefined): boolean {
  return name === quotaLimits.maxStreams || name === quotaLimits.maxBytes;
}
