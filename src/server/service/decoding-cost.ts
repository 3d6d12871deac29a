import type { BatchSlice } from "../../stream/types.ts";

/**
 * The cost of decoding one record. Costs are expressed in bytes: decoding a record takes at least as long as encoding
 * this many bytes of stored batches.
 */
const recordBytes = 256;

/**
 * The cost of decoding these batches, as an estimate for `Turns`. Each
 * record, however small, adds a fixed cost.
 */
export function decodingCost(slices: readonly BatchSlice[]): number {
  return slices.reduce((sum, { batch, take }) => sum + batch.payload.length + take * recordBytes, 0);
}
