import { measure, measureAtRate } from "../cluster/load.ts";
import { residentBytes } from "../cluster/usage.ts";
import type { Subject } from "./compare.ts";
import type { Call, System } from "./system.ts";

const smallInFlight = 64;
const largeInFlight = 16;
const latencyCallsPerS = 1_000;

/** A connection to one of the systems. */
export interface Client {
  readonly name: string;
  readonly call: Call;
}

/** Opens a connection to each system. */
export function clientsOf<T extends System>(systems: readonly T[], open: (system: T) => Promise<Call>) {
  return Promise.all(systems.map(async (system): Promise<Client> => ({ name: system.name, call: await open(system) })));
}

/** Measures calls per second. */
export function rate({ name, call }: Client): Subject {
  return { name, run: async (seconds) => (await measure(smallInFlight, call, durations(seconds))).perS };
}

/** The 99th percentile latency in ms, at 1,000 calls a second. */
export function latency({ name, call }: Client): Subject {
  return { name, run: async (seconds) => (await measureAtRate(latencyCallsPerS, call, durations(seconds))).p99Ms };
}

/** Measures MB/s with concurrent calls that each transfer `bytes` bytes. */
export function throughput({ name, call }: Client, bytes: number): Subject {
  return {
    name,
    run: async (seconds) => ((await measure(largeInFlight, call, durations(seconds))).perS * bytes) / 1e6,
  };
}

/** Measures MB/s with sequential calls that each transfer `bytes` bytes. */
export function oneAtATime({ name, call }: Client, bytes: number): Subject {
  return {
    name,
    async run(seconds) {
      const beginMs = performance.now();
      let calls = 0;
      for (; performance.now() - beginMs < 1_000 * seconds; calls++) await call();
      return (calls * bytes) / (performance.now() - beginMs) / 1e3;
    },
  };
}

/** Kills and restarts the system, and measures the time until it accepts requests, in ms. */
export function restart({ name, process, ready }: System): Subject {
  return {
    name,
    async run() {
      await process.end("SIGKILL");
      const beginMs = performance.now();
      process.start();
      await ready();
      return performance.now() - beginMs;
    },
  };
}

/** The current memory of the process, in MB. */
export function memory({ name, process }: System): Subject {
  return { name, run: async () => residentBytes(process.pid) / 1e6 };
}

function durations(seconds: number): { warmMs: number; measuredMs: number } {
  return { warmMs: 200 * seconds, measuredMs: 1_000 * seconds };
}
