import { errorCodeOf } from "../base/thrown.ts";

/** The last log line of a node that has run out of memory. */
export const outOfMemoryMessage =
  "The node is stopping: it is out of memory. Give it more memory, or lower the limits append_queue_max_bytes and answers_max_bytes";

/** Whether an allocation failed. JavaScriptCore and V8 indicate that only in the message. */
export function isOutOfMemory(error: unknown): boolean {
  if (["ENOMEM", "ERR_MEMORY_ALLOCATION_FAILED"].includes(errorCodeOf(error))) return true;
  return error instanceof RangeError && /^Out of memory|allocation failed/.test(error.message);
}
