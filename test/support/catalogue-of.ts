import { Catalogue } from "../../src/catalogue/catalogue.ts";
import { noneChosen, type StoredStream } from "../../src/wire/catalogue.ts";
import type { GatedFeature } from "../../src/wire/features.ts";

/** A committed catalogue with these entries. */
export function catalogueOf(
  streams: readonly StoredStream[],
  features: readonly GatedFeature[] = [],
  chosen = noneChosen,
): Catalogue {
  const end = (streams.at(-1)?.id ?? 0) + 1;
  return new Catalogue({ clusterId: new Uint8Array(16), chosen, features, streams }, end);
}
