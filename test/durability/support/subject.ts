/**
 * The process that the tests kill. It opens a data folder, dumps its contents, then appends to its logs and changes
 * them forever. Usage: `subject.ts ORDERS`, where ORDERS is an `Orders` object as JSON.
 * @module
 */
import * as fs from "node:fs";
import * as path from "node:path";
import { systemClock } from "../../../src/host/clock.ts";
import { systemHash } from "../../../src/host/hash.ts";
import { systemRandom } from "../../../src/host/random.ts";
import { openDataFolder } from "../../../src/log/data-folder.ts";
import type { DataFolder, GroupLog } from "../../../src/log/state/types.ts";
import { runLoad } from "./load.ts";
import type { Found, FoundGroup, Orders, SubjectReport } from "./said.ts";
import { watchedDisk } from "./watched-disk.ts";

const stdout = 1;
const readMaxBytes = 1 << 20;

const orders: Orders = JSON.parse(process.argv[2] ?? "");
await run().catch((error: unknown) => {
  sendReport(["failed", error instanceof Error ? `${error.stack}` : String(error)]);
  process.exitCode = 1;
});

async function run(): Promise<void> {
  const watcher = {
    begins: (what: string) => sendReport(["begins", what]),
    over: (what: string) => sendReport(["over", what]),
  };
  sendReport(["opening"]);
  const folder = await openDataFolder({
    ...{ path: orders.data, disk: watchedDisk(watcher), clock: systemClock, hash: systemHash, random: systemRandom },
    settings: {
      ...{ journalFileBytes: 1 << 20, journalFiles: 4, arenaBytes: 1 << 20, segmentHandles: 64 },
      unflushedMaxBytes: orders.load?.unflushedMaxBytes ?? 2 << 20,
      ...(orders.freeSpaceReserve === undefined ? {} : { freeSpaceReserve: orders.freeSpaceReserve }),
    },
  });
  const { kind, keptBytes, truncatedBytes } = folder.report;
  sendReport(["open", { kind, keptBytes, truncatedBytes }]);
  sendReport(["found", await dump(folder)]);
  const { load } = orders;
  if (load) {
    await Promise.race([
      runLoad(folder, orders, load, sendReport),
      folder.failed.then((error) => {
        throw error;
      }),
    ]);
  }
  await folder.close();
}

async function dump(folder: DataFolder): Promise<Found> {
  const file = fs.openSync(orders.dump, "w");
  const groups: FoundGroup[] = [];
  for (const group of folder.groups()) {
    const log = folder.log(group);
    if (log) groups.push(await dumpLog(log, file));
  }
  fs.closeSync(file);
  const below = path.join(orders.data, "groups");
  const entries = fs.readdirSync(below, { recursive: true, withFileTypes: true }).filter((entry) => entry.isFile());
  const files = entries.map((entry) => path.relative(below, path.join(entry.parentPath, entry.name)));
  return { groups, files };
}

async function dumpLog(log: GroupLog, file: number): Promise<FoundGroup> {
  let bytes = 0;
  let next = log.base.index;
  const belowIndex = log.durableEnd.index;
  while (next < belowIndex) {
    const batches = await log.read({ from: { index: next }, belowIndex, maxBytes: readMaxBytes });
    if (batches.length === 0) throw new Error(`batch ${next} of group ${log.group} can't be read`);
    const parts = batches.flatMap(({ header, payload }) => [header, payload]);
    bytes += fs.writeSync(file, Buffer.concat(parts));
    next += batches.length;
  }
  const corruption = log.corruption === undefined ? {} : { corruption: log.corruption };
  return { group: log.group, baseIndex: log.base.index, bytes, term: log.vote.term, ...corruption };
}

/** Writes a report synchronously. Retries while the pipe is full, because its reader may be busy. */
function sendReport(report: SubjectReport): void {
  const line = Buffer.from(`${JSON.stringify(report)}\n`);
  for (let written = 0; written < line.length;) {
    try {
      written += fs.writeSync(stdout, line, written);
    } catch (error) {
      if (!(error instanceof Error && "code" in error && error.code === "EAGAIN")) throw error;
    }
  }
}
