/**
 * Takes the memory for the rows of streams from the budgets for callers. The caches keep their sizes.
 * @module
 */
import { formerStreamsMax } from "../model/limits.ts";
import { rowsBytes } from "../model/memory-budgets.ts";
import type { Api } from "../server/api/api.ts";
import type { StreamCapacity } from "../stream/capacity.ts";
import type { NodeContext } from "./context.ts";
import { requestBodiesMaxBytes } from "./ports.ts";
import { budgetsOf } from "./start-checks.ts";

/** The rows of this many streams take about 3 MB. */
const streamsPerStep = 5_000;

interface Dependencies extends Pick<NodeContext, "options" | "limits"> {
  readonly capacity: Pick<StreamCapacity, "memoryBytes" | "rows">;
}

/** Returns a function to call when streams have been added. The budgets don't grow again until the next start. */
export function budgetShrinker({ options, limits, capacity }: Dependencies, api: Pick<Api, "shrink">): () => void {
  let dueAt = formerStreamsMax(limits.streamsMax) + streamsPerStep;
  return () => {
    const { rows } = capacity;
    if (rows.count < dueAt) return;
    dueAt = rows.count + streamsPerStep;
    const budgets = budgetsOf(options, capacity.memoryBytes, rowsBytes(rows));
    api.shrink({ ...budgets, requestBodiesMaxBytes: requestBodiesMaxBytes(options, { ...limits, ...budgets }) });
  };
}
