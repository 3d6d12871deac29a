/**
 * Counts the objects on the heap of this process by type. The heap snapshot contains every record and key in memory, so
 * it never leaves this module, and is not written to a file.
 * @module
 */
import { getHeapSnapshot } from "node:v8";
import { assert } from "../base/assert.ts";
import { limitExceeded } from "../model/errors.ts";
import { heapSummaryMaxBytes } from "../model/profile-limits.ts";
import { memoryAvailableBytes } from "./process-facts.ts";

export interface HeapType {
  readonly name: string;
  count: number;
  bytes: number;
}

/** Maximum number of types in a summary. The remaining types are combined into one entry, `(other)`. */
const typesMax = 200;
/**
 * Free memory that a summary needs, as a multiple of the heap size. The snapshot is in memory three times: as the
 * runtime's object graph, as JSON text, and as parsed JSON.
 */
const memoryFactor = 8;
const className = /^[A-Za-z_$][\w$]{0,63}$/;

interface SnapshotHeader {
  readonly meta: { readonly node_fields: readonly string[]; readonly node_types: readonly [readonly string[]] };
}

/**
 * Returns the types, sorted by total size, largest first. The process pauses while the snapshot is taken.
 * @throws {TailraceError} `limit`: the heap is too large, or the process might run out of memory.
 */
export async function summarizeHeap(): Promise<HeapType[]> {
  const { heapUsed } = process.memoryUsage();
  const maxBytes = Math.min(heapSummaryMaxBytes, Math.floor(memoryAvailableBytes() / memoryFactor));
  if (heapUsed > maxBytes) {
    const limit = { name: "heap_summary_max_bytes", value: maxBytes, actual: heapUsed };
    const hint = `The limit is 1/${memoryFactor} of the free memory, up to ${heapSummaryMaxBytes} bytes. Use the heap metrics instead`;
    throw limitExceeded("Cannot summarize the heap", limit, hint);
  }
  const chunks: Buffer[] = [];
  for await (const chunk of getHeapSnapshot()) chunks.push(typeof chunk === "string" ? Buffer.from(chunk) : chunk);
  const types = countTypes(Buffer.concat(chunks)).sort((a, b) => b.bytes - a.bytes);
  const rest = types.splice(typesMax);
  const sum = (field: "count" | "bytes") => rest.reduce((total, type) => total + type[field], 0);
  return rest.length === 0 ? types : [...types, { name: "(other)", count: sum("count"), bytes: sum("bytes") }];
}

/**
 * Parses the header, the nodes and the strings of a snapshot in V8's format. The edges, which make up most of the
 * snapshot, are skipped.
 */
function countTypes(snapshot: Buffer): HeapType[] {
  const after = (key: string) => {
    const at = snapshot.indexOf(`"${key}":`);
    assert(at >= 0, `a heap snapshot has ${key}`);
    return at + key.length + 3;
  };
  const parse = (start: number, last: number) => JSON.parse(snapshot.toString("utf8", start, last + 1));
  const nodesAt = after("nodes");
  const { meta }: SnapshotHeader = parse(after("snapshot"), snapshot.lastIndexOf("}", nodesAt));
  const nodes: number[] = parse(nodesAt, snapshot.indexOf("]", nodesAt));
  const strings: string[] = parse(after("strings"), snapshot.lastIndexOf("]"));
  const fields = meta.node_fields;
  const [typeAt, nameAt, sizeAt] = [fields.indexOf("type"), fields.indexOf("name"), fields.indexOf("self_size")];
  const types = new Map<string, HeapType>();
  for (let at = 0; at < nodes.length; at += fields.length) {
    const kind = meta.node_types[0][nodes[at + typeAt] ?? 0];
    // An object's name is its class. The name of a string, symbol or regular expression is its content, and must stay
    // private.
    const ownName = kind === "object" ? (strings[nodes[at + nameAt] ?? 0] ?? "") : "";
    const name = className.test(ownName) ? ownName : `(${kind})`;
    const type = types.get(name) ?? { name, count: 0, bytes: 0 };
    types.set(name, type);
    type.count++;
    type.bytes += nodes[at + sizeAt] ?? 0;
  }
  return [...types.values()];
}
