import { creationOf } from "../../src/replica/checkpoints.ts";
import { replicaOf } from "../../src/replica/core-batch.ts";
import { emptyState } from "../../src/replica/types.ts";
import { builtInSettings } from "../../src/stream/settings.ts";
import type { StoredStream } from "../../src/wire/catalogue.ts";

/** The catalogue's entry of a stream that was created with these voters. */
export function streamEntry(
  id: number,
  name: string,
  firstVoters: readonly string[],
  nodes: readonly string[],
): StoredStream {
  const state = { name, settings: { version: 1, ...builtInSettings }, ...emptyState };
  return { id, createdMicros: 0, creation: creationOf(state, 0, firstVoters.map(replicaOf)), nodes, isDeleting: false };
}
