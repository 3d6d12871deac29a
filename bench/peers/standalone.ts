/**
 * Compares single-node setups: one process of each system, all on the same disk.
 * @module
 */
import { compare, type Rounds } from "./compare.ts";
import { startEtcd } from "./etcd.ts";
import { startJetStream } from "./jetstream.ts";
import { copyOverLoopback } from "./machine.ts";
import type { FoundPrograms } from "./programs.ts";
import { startRedis } from "./redis.ts";
import type { Measurement } from "./report.ts";
import { clientsOf, latency, memory, oneAtATime, rate, restart, throughput } from "./subjects.ts";
import { type BulkSystem, type Call, largeBytes, type System } from "./system.ts";
import { longReadBytes, startTailrace } from "./tailrace.ts";

const streams = 1_000;
/** Number of values to preload before reads and startups are measured, per second of a round's duration. */
const filledPerS = 500;
const filledMin = 20;
const fillsInFlight = 16;

/** Appends of 100 bytes. */
export async function compareSmall(folder: string, programs: FoundPrograms, rounds: Rounds): Promise<Measurement[]> {
  const tailrace = await startTailrace(folder);
  const etcd = programs.etcd ? [await startEtcd(programs.etcd, folder, 1)] : [];
  const systems = [tailrace, ...etcd, ...(await startOthers(folder, programs))];
  const starts = await compare({ work: "start with an empty folder", unit: "ms" }, systems.map(restart), rounds);
  const memories = await compare({ work: "memory after that", unit: "MB" }, systems.map(memory), rounds);

  // A node closes idle connections, so each comparison opens its own.
  const clients = (of: readonly System[]) => clientsOf(of, (system) => system.smallAppends());
  const names = Array.from({ length: streams }, (_, i) => `stream-${i}`);
  const measurements = [
    await compare({ work: "append 100 B, gRPC, 64 in flight", unit: "/s" }, (await clients(systems)).map(rate), rounds),
    await compare(
      { work: "append 100 B, REST, 64 in flight", unit: "/s" },
      [{ name: tailrace.name, call: await tailrace.restAppends() }, ...(await clients(etcd))].map(rate),
      rounds,
    ),
    await compare(
      { work: "99th percentile at 1,000 appends a second", unit: "ms" },
      (await clients([tailrace, ...etcd])).map(latency),
      rounds,
    ),
    await compare(
      { work: "append 100 B to 1,000 streams, gRPC, 64 in flight", unit: "/s" },
      [
        { name: tailrace.name, call: await tailrace.appendsTo(names) },
        { name: "to one stream", call: await tailrace.smallAppends() },
      ].map(rate),
      rounds,
    ),
  ];
  for (const { process } of systems) await process.end("SIGKILL");
  return [...measurements, starts, memories];
}

/** Appends and reads of 100 KB. */
export async function compareLarge(folder: string, programs: FoundPrograms, rounds: Rounds): Promise<Measurement[]> {
  const tailrace = await startTailrace(folder);
  const systems: BulkSystem[] = [tailrace, ...(await startOthers(folder, programs))];
  const filled = Math.max(filledMin, Math.ceil(filledPerS * rounds.seconds));
  const megabytes = Math.round((filled * largeBytes) / 1e6);
  for (const system of systems) await fill(await system.largeAppends(), filled);
  const readers = await clientsOf(systems, (system) => system.largeReads(filled));
  const longReaders = () => clientsOf([tailrace], () => tailrace.longReads(filled));
  const tails = () => clientsOf([tailrace], () => tailrace.tails(filled));
  const reads = [
    await compare(
      { work: "read 100 KB, 16 in flight", unit: "MB/s" },
      readers.map((reader) => throughput(reader, largeBytes)),
      rounds,
    ),
    await compare(
      { work: "read 1 MB, 16 in flight", unit: "MB/s" },
      [
        ...(await longReaders()).map((reader) => throughput(reader, longReadBytes)),
        { name: "loopback copy", run: copyOverLoopback },
      ],
      rounds,
    ),
    await compare(
      { work: "tail of stored batches of 100 KB", unit: "MB/s" },
      [
        ...(await tails()).map((tail) => oneAtATime(tail, filled * largeBytes)),
        { name: "loopback copy", run: copyOverLoopback },
      ],
      rounds,
    ),
  ];
  const starts = [
    await compare({ work: `start after a kill, with ${megabytes} MB`, unit: "ms" }, systems.map(restart), rounds),
    await compare({ work: "memory after that", unit: "MB" }, systems.map(memory), rounds),
  ];
  const writers = await clientsOf(systems, (system) => system.largeAppends());
  const appends = await compare(
    { work: "append 100 KB (tailrace: AppendStream, 1,000 records), 16 in flight", unit: "MB/s" },
    writers.map((writer) => throughput(writer, largeBytes)),
    rounds,
  );
  for (const { process } of systems) await process.end("SIGKILL");
  return [appends, ...reads, ...starts];
}

/** Starts the other systems that are designed for large values. */
async function startOthers(folder: string, { redis, jetStream }: FoundPrograms): Promise<BulkSystem[]> {
  return [
    ...(redis ? [await startRedis(redis, folder)] : []),
    ...(jetStream ? [await startJetStream(jetStream, folder)] : []),
  ];
}

async function fill(append: Call, count: number): Promise<void> {
  let left = count;
  const work = async () => {
    while (left-- > 0) await append();
  };
  await Promise.all(Array.from({ length: fillsInFlight }, work));
}
