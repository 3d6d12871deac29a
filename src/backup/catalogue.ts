import type { CopiedLog } from "../archive/manifest.ts";
import type { Store } from "../archive/store.ts";
import { StreamsSeen } from "../offline/check/streams-seen.ts";
import { type Survey, surveyLog } from "./survey.ts";

/** Reads the streams and the access policy from the intact batches of a copy of `_meta`. */
export async function readCatalogue(store: Store, meta: CopiedLog): Promise<Survey & { readonly seen: StreamsSeen }> {
  const seen = new StreamsSeen();
  const survey = await surveyLog(store, meta, ({ batches }, isConnected) => {
    for (const batch of batches) seen.visit(batch, isConnected);
  });
  return { ...survey, seen };
}
