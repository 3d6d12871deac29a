import type { CopiedLog } from "../archive/manifest.ts";
import type { Store } from "../archive/store.ts";
import { damagedObjectsOf } from "./archived-part.ts";
import { type Survey, surveyLog } from "./survey.ts";
import type { Tally } from "./tally.ts";

/** Reads and verifies all pieces and archived objects of a log. */
export async function checkLog(store: Store, log: CopiedLog, tally: Tally): Promise<Survey> {
  const survey = await surveyLog(store, log, ({ bytes, start, end }) =>
    tally.add(bytes.length, end.offset - start.offset),
  );
  const archiveDamage = await damagedObjectsOf(store, log, ({ start, end }) =>
    tally.add(end.bytes - start.bytes, end.offset - start.offset),
  );
  return { ...survey, archiveDamage };
}
