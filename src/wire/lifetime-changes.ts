/**
 * The effect of renewals and expiries on the catalogue's entries. A node and the offline tools replay them alike.
 * @module
 */
import { renewed } from "../model/lifetime.ts";
import type { MetaChange, StoredStream } from "./catalogue.ts";

/** The entries that the change affects, as they are after it. A stream that is being deleted doesn't change. */
export function withNewLifetimes(
  change: Extract<MetaChange, { kind: "renewed" | "expired" }>,
  entryOf: (id: number) => StoredStream | undefined,
): StoredStream[] {
  if (change.kind === "renewed") {
    return change.ids.flatMap((id) => {
      const stream = entryOf(id);
      if (!stream?.lifetime?.idleTtlS || stream.isDeleting) return [];
      return { ...stream, lifetime: renewed(stream.lifetime, change.nowMicros) };
    });
  }
  return change.streams.flatMap(({ id, renewedMicros }) => {
    const stream = entryOf(id);
    if (stream?.lifetime === undefined || stream.isDeleting) return [];
    // rule renewal-voids-expiry: the leader decided without knowing of a renewal that was committed first
    if (stream.lifetime.renewedMicros !== renewedMicros) return [];
    return { ...stream, isDeleting: true, lifetime: { ...stream.lifetime, hasExpired: true } };
  });
}
