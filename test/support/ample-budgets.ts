import { type MemoryBudgets, memoryBudgets } from "../../src/model/memory-budgets.ts";

export const ampleBudgets: MemoryBudgets = memoryBudgets(Number.POSITIVE_INFINITY, {
  streamsMax: 0,
  isInCluster: false,
});
