/**
 * `load URL` appends until its standard input ends. Then it looks for each acknowledged record at its offset, and
 * prints a report. Its first line of output means that all clients have begun.
 */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { type Client, http1Client, http2Client } from "./clients.ts";

export interface Report {
  acknowledged: number;
  slowestMs: number;
  readonly failures: string[];
  /** Streams that lack an acknowledged record, have one twice, or can't be read. */
  readonly violations: string[];
}

interface Writer {
  readonly name: string;
  readonly client: Client;
  readonly restMs: number;
  readonly createsStreams?: boolean;
}

const origin = process.argv[2] ?? "";
const prefix = `load-${Date.now()}`;
const report: Report = { acknowledged: 0, slowestMs: 0, failures: [], violations: [] };
/** For each stream, the offset of each acknowledged value. */
const receipts = new Map<string, Map<string, number>>();
const keptAlive = () => http1Client(origin, { keepAlive: true });
const writers: readonly Writer[] = [
  // The Service picks a pod for each connection, so it takes several to reach most pods.
  ...[100, 300, 700].flatMap((restMs) => [
    { name: `http1-${restMs}ms`, client: keptAlive(), restMs },
    { name: `http2-${restMs}ms`, client: http2Client(origin), restMs },
  ]),
  { name: "http1-slow", client: keptAlive(), restMs: 3000 },
  { name: "http2-slow", client: http2Client(origin), restMs: 3000 },
  { name: "new-connections", client: http1Client(origin, { keepAlive: false }), restMs: 500 },
  { name: "new-streams", client: keptAlive(), restMs: 2000, createsStreams: true },
];

let isRunning = true;
const piped = pipeToCommand();
await Promise.all(writers.map((writer) => append(writer, 0)));
const loops = writers.map(async (writer) => {
  for (let number = 1; isRunning; number++) {
    await sleep(writer.restMs);
    await append(writer, number);
  }
});
console.log("started");
await text(process.stdin);
isRunning = false;
await Promise.all([piped, ...loops]);
const reader = keptAlive();
for (const [stream, offsets] of receipts) {
  await verify(stream, offsets).catch((error) => report.violations.push(`${stream}: ${error}`));
}
process.stdout.write(JSON.stringify(report), () => process.exit(0));

async function append({ name, client, createsStreams }: Writer, number: number): Promise<void> {
  const stream = createsStreams ? `${prefix}/${name}/${number}` : `${prefix}/${name}`;
  const value = `${name} ${number}`;
  const beginMs = performance.now();
  const elapsedMs = () => Math.round(performance.now() - beginMs);
  try {
    const { startOffset } = JSON.parse(await client(`/v1/streams/${stream}/records`, value));
    acknowledge(stream, value, Number(startOffset));
    report.slowestMs = Math.max(report.slowestMs, elapsedMs());
  } catch (error) {
    fail(`${value}, after ${elapsedMs()} ms`, error);
  }
}

/** `slow-source | tailrace append` */
async function pipeToCommand(): Promise<void> {
  const stream = `${prefix}/piped`;
  const flags = ["--server", origin, "--ca", "/certs/ca.crt", "--cert", "/certs/tls.crt", "--key", "/certs/tls.key"];
  const child = spawn("env", ["-u", "BUN_BE_BUN", "tailrace", "append", stream, ...flags]);
  const ended = Promise.all([once(child, "exit"), text(child.stderr), text(child.stdout)]);
  child.stdin.on("error", () => {});
  let count = 0;
  while (isRunning && child.exitCode === null) {
    child.stdin.write(`${count++}\n`);
    await sleep(250);
  }
  child.stdin.end();
  const timer = setTimeout(() => child.kill("SIGKILL"), 60_000);
  const [[code, signal], errors] = await ended;
  clearTimeout(timer);
  if (code !== 0 || isRunning) {
    // The stream must still have no duplicate.
    receipts.set(stream, new Map());
    return fail("tailrace append", `ended with ${code ?? signal}: ${errors}`);
  }
  for (let offset = 0; offset < count; offset++) acknowledge(stream, String(offset), offset);
}

async function verify(stream: string, offsets: ReadonlyMap<string, number>): Promise<void> {
  const values: string[] = [];
  for (;;) {
    const query = `format=text&consistency=linearizable&from=${values.length}`;
    const page = await reader(`/v1/streams/${stream}/records?${query}`);
    if (page === "") break;
    values.push(...page.trimEnd().split("\n"));
  }
  for (const [value, offset] of offsets) {
    if (values[offset] !== value) throw new Error(`lost "${value}": offset ${offset} has "${values[offset]}"`);
  }
  if (new Set(values).size < values.length) throw new Error("a record is stored twice");
}

function acknowledge(stream: string, value: string, offset: number): void {
  receipts.set(stream, (receipts.get(stream) ?? new Map<string, number>()).set(value, offset));
  report.acknowledged++;
}

function fail(subject: string, error: unknown): void {
  report.failures.push(`${new Date().toISOString()} ${subject}: ${error}`);
}
