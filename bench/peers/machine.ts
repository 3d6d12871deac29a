import * as fs from "node:fs";
import * as net from "node:net";
import * as os from "node:os";
import { Worker } from "node:worker_threads";
import { host } from "../cluster/setups.ts";
import { measureDisk } from "../limits.ts";

/** `f_type` of a tmpfs, from statfs(2). */
const tmpfs = 0x01021994;

/**
 * Describes the machine, and measures its disk and loopback speed. Throws if the folder is on a tmpfs, where nothing is
 * durable.
 */
export async function machineFacts(folder: string, seconds: number): Promise<Record<string, string | number>> {
  if (fs.statfsSync(folder).type === tmpfs) {
    throw new Error(`${folder} is in memory, so nothing there is durable. Name a folder on a disk with --folder.`);
  }
  const [loadAverage = 0] = os.loadavg();
  const { syncsPerSecond, megabytesPerSecond } = await measureDisk(folder, seconds);
  return {
    processor: `${os.availableParallelism()} cores, ${os.cpus()[0]?.model ?? "unknown"}`,
    "SHA instructions": hasShaInstructions() ? "yes" : "no",
    "memory, GB": Math.round(os.totalmem() / 1e9),
    runtime: process.versions["bun"] === undefined ? `Node ${process.version}` : `Bun ${process.versions["bun"]}`,
    "load average at the start": Number(loadAverage.toFixed(1)),
    "syncs a second (4 KiB each)": Math.round(syncsPerSecond),
    "synced writes of 1 MiB, MB/s": Math.round(megabytesPerSecond),
    "loopback copy, MB/s": Math.round(await copyOverLoopback(seconds)),
  };
}

function hasShaInstructions(): boolean {
  const file = "/proc/cpuinfo";
  return fs.existsSync(file) && /\bsha_ni\b|^Features.*\bsha2\b/m.test(fs.readFileSync(file, "utf8"));
}

/** Measures the throughput of a loopback TCP connection from another thread, in MB/s. */
export async function copyOverLoopback(seconds: number): Promise<number> {
  const server = net.createServer();
  await new Promise<void>((resolve) => server.listen(0, host, resolve));
  const sender = new Worker(new URL("loopback-sender.ts", import.meta.url), { workerData: server.address() });
  const socket = await new Promise<net.Socket>((resolve) => server.once("connection", resolve));
  const beginMs = performance.now();
  let bytes = 0;
  await new Promise<void>((resolve) => {
    socket.on("data", (chunk) => {
      bytes += chunk.length;
      if (performance.now() - beginMs >= 1000 * seconds) resolve();
    });
  });
  const perS = (1000 * bytes) / (performance.now() - beginMs);
  socket.destroy();
  server.close();
  await sender.terminate();
  return perS / 1e6;
}
