/**
 * HTTP caching of reads: `cache-control`, entity tags and conditional requests.
 * @module
 */

import { anonymousCaller } from "../../access/caller.ts";
import type { ResponseHeaders } from "../../http/exchange.ts";
import type { CloseReason } from "../../model/close-reason.ts";
import { TailraceError } from "../../model/errors.ts";
import type { ApiContext } from "../service/context.ts";
import type { ReadOutput } from "../service/operations/read.ts";

/**
 * For responses that may change: empty reads, reads at the end of a stream, errors, and reads without a stream id.
 * Also for private responses. Some CDNs, such as Fastly, ignore `no-store` and `no-cache`, but obey `private` and `max-age`.
 */
export const noStore = "private, no-store";
/** For responses that a cache may store, but must revalidate before each use. */
export const noCache = "no-cache, max-age=0";

/** How long caches may serve records if the node has no access control. */
const openMaxAgeS = 31_536_000;
/**
 * How long caches may serve records that the access policy makes public. This limits how long a policy change takes to
 * reach the caches.
 */
const policyMaxAgeS = 3_600;
/** How long caches may serve the records of a deleted stream whose name was used again. The protocol suggests it. */
const byNameMaxAgeS = 60;
/** A node without a copy asks for the retention at most this often, so that live records need no second call. */
const settingsMaxAgeMs = 1_000;
/** Bytes of a digest in an entity tag. */
const tagDigestBytes = 12;

/**
 * The `cache-control` header of a GET read. Records below the high watermark never change, but their stream's name may
 * later belong to another stream. So only reads with a stream id can be cached, and only if the stream is public:
 * caches can't tell certificates apart, and a browser keeps its cache when its user signs out. The maximum age never
 * exceeds the time for which the stream keeps records. A read of a closed stream by its name alone may be stored too, but
 * the cache must revalidate it.
 */
export function cacheControl(
  api: ApiContext,
  response: ReadOutput,
  { stream, streamId }: { readonly stream: string; readonly streamId: number | undefined },
): string {
  if (!response.isImmutable || (streamId === undefined && !response.closeReason)) return noStore;
  if (!isPublic(api, stream)) return noStore;
  if (streamId === undefined) return `public, ${noCache}`;
  const maxAgeS = Math.min(
    api.callers.isOpen ? openMaxAgeS : policyMaxAgeS,
    keptForS(response.keeping, api.agreedMicros()),
  );
  return `public, max-age=${maxAgeS}, immutable`;
}

/**
 * The `cache-control` header of a read whose URL can't have a stream id, as in Durable Streams.
 * @param options.isReusable Whether caches may serve the response without revalidating it.
 */
export async function cacheBriefly(
  api: ApiContext,
  response: ReadOutput,
  { stream, isReusable }: { readonly stream: string; readonly isReusable: boolean },
): Promise<string> {
  if (!isPublic(api, stream)) return noStore;
  const keeping = isReusable ? await currentKeeping(response) : undefined;
  if (keeping === undefined) return `public, ${noCache}`;
  return `public, max-age=${Math.min(byNameMaxAgeS, keptForS(keeping, api.agreedMicros()))}`;
}

/** Undefined if no node with a copy can tell. */
async function currentKeeping({ found, keeping }: ReadOutput): Promise<ReadOutput["keeping"] | undefined> {
  if (!found?.isRemote || !found.fetchSettings) return keeping;
  try {
    return { ...keeping, retentionAgeS: (await found.fetchSettings(settingsMaxAgeMs)).retentionAgeS };
  } catch (error) {
    if (error instanceof TailraceError) return undefined;
    throw error;
  }
}

export function isPublic({ callers, permissions }: ApiContext, stream: string): boolean {
  return callers.isOpen || permissions.allows({ caller: anonymousCaller }, "view", stream);
}

function keptForS({ retentionAgeS, expiresAt, idleTtlS }: ReadOutput["keeping"], nowMicros: number): number {
  const untilExpiryS = expiresAt === 0 ? openMaxAgeS : Math.max((expiresAt - nowMicros) / 1e6, 0);
  // Reads that a cache serves renew nothing, so it must come back well within the idle lifetime.
  return Math.floor(Math.min(retentionAgeS || openMaxAgeS, untilExpiryS, idleTtlS / 2 || openMaxAgeS));
}

/**
 * The entity tag of a response that contains the whole requested range. Undefined for other responses. All nodes
 * compute the same tag. It includes the digest of the last batch, which also covers all earlier batches, so a stream
 * that was recreated has different tags. The tag is weak, because the response also reports the current end of the
 * stream, and may be compressed.
 */
export function entityTag(
  { isImmutable, closeReason, batches, nextOffset }: ReadOutput,
  representation: string,
): string | undefined {
  const first = batches[0];
  const last = batches.at(-1);
  if (!isImmutable || first === undefined || last === undefined) return undefined;
  const digest = Buffer.from(last.batch.digest.subarray(0, tagDigestBytes)).toString("hex");
  return `W/"${digest}.${first.batch.baseOffset + first.skip}.${nextOffset}${closeReason ? closeTag(closeReason) : ""}.${representation}"`;
}

/** Whether the header `if-none-match` names the tag, by the weak comparison of RFC 9110. */
export function matchesTag(header: string | undefined, tag: string): boolean {
  const named = header?.split(",").map((one) => one.trim()) ?? [];
  return named.some((one) => one === "*" || opaquePart(one) === opaquePart(tag));
}

/** A CDN may weaken a tag when it compresses the response. */
function opaquePart(tag: string): string {
  return tag.replace(/^W\//, "");
}

/** The part of an entity tag for a close. After a restore, the same records can end for another reason. */
export function closeTag(reason: CloseReason): string {
  return reason === "done" ? "c" : `c-${reason}`;
}

/** The `vary` header of a response that has these CORS headers, and may be compressed. */
export function varyByEncoding(cors: ResponseHeaders | undefined): string {
  return [cors?.["vary"] ?? [], "Accept-Encoding"].flat().join(", ");
}
