/**
 * `npm run bench -- client`: compares the TypeScript client with the raw calls of `npm run bench -- --peers`,
 * alternating on the same node. The raw calls send pre-serialized requests, and don't decode responses.
 * @module
 */
import * as fs from "node:fs";
import * as path from "node:path";
import { http2 } from "../src/client/http2.ts";
import { connect, type Tailrace } from "../src/client/index.ts";
import { startCluster } from "../test/support/cluster.ts";
import { oneNode } from "./cluster/setups.ts";
import { compare, type Rounds, type Subject } from "./peers/compare.ts";
import { compared, type Measurement } from "./peers/report.ts";
import { rate, throughput } from "./peers/subjects.ts";
import { largeBytes, smallValue } from "./peers/system.ts";
import { longReadBytes, smallStream, tailraceAt } from "./peers/tailrace.ts";

/** Batches that are read in each round. */
const storedBatches = 1_000;
const batch = Array.from({ length: largeBytes / smallValue.length }, () => ({ value: smallValue }));

/** Prints a table. */
export async function benchClient(parent: string, rounds: Rounds): Promise<void> {
  const folder = fs.mkdtempSync(path.join(parent, "tailrace-bench-"));
  try {
    const node = (await startCluster({ ...oneNode, folder })).node(0);
    const raw = tailraceAt(node);
    const appendLarge = await raw.largeAppends();
    for (let i = 0; i < storedBatches; i++) await appendLarge();
    const rawReads = throughput({ name: "raw calls", call: await raw.longReads(storedBatches) }, longReadBytes);
    const rawSmall = rate({ name: "raw calls", call: await raw.smallAppends() });
    const rawLarge = throughput({ name: "raw calls", call: appendLarge }, largeBytes);

    const clients = { "http2()": connect(node.url, { http: http2() }), fetch: connect(node.url) };
    const measurements: Measurement[] = [];
    const measure = async (work: string, unit: "/s" | "MB/s", ours: (client: Tailrace) => Subject, beside: Subject) => {
      for (const [name, client] of Object.entries(clients)) {
        measurements.push(await compare({ work: `${work}, by ${name}`, unit }, [ours(client), beside], rounds));
      }
    };
    await measure("read records of 100 B", "MB/s", reads, rawReads);
    await measure("append 100 B, 64 in flight", "/s", smallAppends, rawSmall);
    await measure("append 1,000 records of 100 B, 16 in flight", "MB/s", largeAppends, rawLarge);
    console.log(compared(measurements));
    for (const client of Object.values(clients)) await client.close();
    await node.end("SIGTERM");
  } finally {
    fs.rmSync(folder, { recursive: true });
  }
}

function reads(client: Tailrace): Subject {
  return {
    name: "client",
    async run(seconds) {
      const beginMs = performance.now();
      let bytes = 0;
      while (performance.now() - beginMs < 1_000 * seconds) {
        for await (const { value } of client.stream("large").read()) bytes += value.length;
      }
      return bytes / 1_000 / (performance.now() - beginMs);
    },
  };
}

function smallAppends(client: Tailrace): Subject {
  const stream = client.stream(smallStream);
  return rate({ name: "client", call: async () => (await stream.append(smallValue)).offset });
}

function largeAppends(client: Tailrace): Subject {
  const stream = client.stream("large");
  return throughput({ name: "client", call: async () => (await stream.appendAll(batch)).offset }, largeBytes);
}
