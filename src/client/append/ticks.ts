/**
 * The moments at which all answers of a process send their tokens. They then share requests, and the nodes' writes,
 * syncs and messages.
 * @module
 */
import { isWorkerd } from "../common/sharing.ts";

const tickMs = 50;

let next: Promise<void> | undefined;

/** The requests of a Worker can't share a timer, and its writers wait longer anyway. */
export function usesTicks({ batchIntervalMs }: { readonly batchIntervalMs?: number | undefined }): boolean {
  return batchIntervalMs === undefined && !isWorkerd;
}

export function nextTick(): Promise<void> {
  next ??= new Promise((resolve) => {
    setTimeout(() => {
      next = undefined;
      resolve();
    }, tickMs);
  });
  return next;
}
