/**
 * Keeps the heap dense while many long-lived objects are created.
 *
 * Bun's collector never moves objects, and lets garbage grow as large as the live heap. Long-lived objects that are
 * created between requests are then scattered over all the heap blocks that hold this garbage, so none of the blocks
 * can be returned to the system. V8 compacts its heap, and needs no help.
 * @module
 */

declare const Bun: { gc(isSynchronous: boolean): void } | undefined;

/**
 * Returns a function to call for each long-lived object that is created. Every `count` calls it requests a background
 * collection, so that later objects fill the gaps.
 */
export function collectAfterEach(count: number): () => void {
  let left = count;
  return () => {
    if (--left > 0) return;
    left = count;
    if (typeof Bun !== "undefined") Bun.gc(false);
  };
}
