/**
 * The effect of renewals, expiries and the ends of drafts on the catalogue's entries. A node and the offline tools replay them alike.
 * @module
 */
import { renewed } from "../model/lifetime.ts";
import type { MetaChange, StoredStream } from "./catalogue.ts";

/** The entries that the change affects, as they are after it. A stream that is being deleted doesn't change. */
export function withNewLifetimes(
  change: Extract<MetaChange, { kind: "renewed" | "expired" | "forkCompleted" | "forkAbandoned" }>,
  entryOf: (id: number) => StoredStream | undefined,
): StoredStream[] {
  if (change.kind === "renewed") {
    return change.ids.flatMap((id) => {
      const stream = entryOf(id);
      if (!stream?.lifetime?.idleTtlS || stream.isDeleting) return [];
      return { ...stream, lifetime: renewed(stream.lifetime, change.nowMicros) };
    });
  }
  if (change.kind !== "expired") return withEndedDraft(change, entryOf(change.id));
  return change.streams.flatMap(({ id, renewedMicros }) => {
    const stream = entryOf(id);
    if (stream?.lifetime === undefined || stream.isDeleting) return [];
    // rule renewal-voids-expiry: the leader decided without knowing of a renewal that was committed first
    if (stream.lifetime.renewedMicros !== renewedMicros) return [];
    return { ...stream, isDeleting: true, lifetime: { ...stream.lifetime, hasExpired: true } };
  });
}

function withEndedDraft(
  change: Extract<MetaChange, { kind: "forkCompleted" | "forkAbandoned" }>,
  stream: StoredStream | undefined,
): StoredStream[] {
  if (!stream?.fork?.isDraft || stream.lifetime === undefined || stream.isDeleting) return [];
  const { lifetime: ofDraft, ...lasting } = stream;
  if (change.kind === "forkAbandoned")
    return [{ ...stream, isDeleting: true, lifetime: { ...ofDraft, hasExpired: true } }];
  const whole = { ...lasting, fork: { ...stream.fork, isDraft: false } };
  const { lifetime } = change;
  if (lifetime === undefined) return [whole];
  // The completion counts as a renewal, so that an expiry that was decided for the draft can't delete the fork.
  const { renewedMicros } = renewed(ofDraft, lifetime.renewedMicros);
  return [{ ...whole, lifetime: { ...lifetime, renewedMicros } }];
}
