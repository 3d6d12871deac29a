/**
 * `tailrace dev`: several nodes of one cluster as processes on this machine.
 * @module
 */
import * as fs from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { LineOutput } from "../../host/line-output.ts";
import { systemRandom } from "../../host/random.ts";
import { CommandError, exitCodes } from "../common/exit.ts";
import { ignoreInGit } from "../common/git-ignore.ts";
import { stopSignal } from "../common/stop-signal.ts";
import { tailraceCommandLine } from "./banner.ts";
import { type DevAuth, hasPolicy, prepareAuth } from "./dev-auth.ts";
import { isServing, runDevNode } from "./dev-node.ts";
import { freePorts, usedPort } from "./free-ports.ts";
import { createLinePrinter } from "./logger.ts";

export interface DevOptions {
  readonly nodes: number;
  /** API port of the first node. 0 picks free ports. */
  readonly port: number;
  readonly data?: string;
  readonly auth?: boolean;
  readonly push?: boolean;
  /** Passed to every node. */
  readonly serveFlags: readonly string[];
}

interface NodeAddress {
  readonly name: string;
  readonly port: number;
  readonly peerPort: number;
  readonly url: string;
}

const host = "127.0.0.1";
/** Distance between the API ports of consecutive nodes. */
const portStep = 10;

/** Runs the command; resolves with the exit code. */
export async function dev(options: DevOptions): Promise<number> {
  const stop = stopSignal();
  const folder = path.resolve(options.data ?? fs.mkdtempSync(path.join(os.tmpdir(), "tailrace-dev-")));
  fs.mkdirSync(folder, { recursive: true });
  try {
    return await runCluster(options, folder, stop.signal);
  } finally {
    if (options.data === undefined) fs.rmSync(folder, { recursive: true, force: true });
  }
}

async function runCluster(options: DevOptions, folder: string, stopRequested: AbortSignal): Promise<number> {
  const aborted = new AbortController();
  // Stop the nodes when the terminal closes. They have their own process groups, so its SIGHUP doesn't reach them.
  process.once("SIGHUP", () => aborted.abort());
  const addresses = await addressesOf(options);
  // Check the ports first. If another node were listening on one, it would answer our readiness checks, and we would
  // mistake our own node's failure to start for a crash and keep restarting it.
  const used = await usedPort(
    host,
    addresses.flatMap(({ port, peerPort }) => [port, peerPort]),
  );
  if (used !== undefined) {
    const what = `Cannot start the cluster: port ${used} of ${host} is in use`;
    throw new CommandError(`${what}. Stop the program that uses it, or choose other ports with --port.`);
  }
  const url = addresses[0]?.url ?? "";
  if (options.auth && url.startsWith("https:")) {
    const hint = 'Remove --tls-cert, or remove --auth and give the flags that "tailrace keys create" prints';
    throw new CommandError(`--auth is for nodes without certificates. ${hint}.`, exitCodes.usage);
  }
  const output = new LineOutput(1);
  const stop = AbortSignal.any([stopRequested, aborted.signal]);
  const cluster = { addresses, folder, output, stop };
  const pushFlags = options.push ? await enablePush(folder) : [];
  const auth = options.auth ? await prepareAuth(folder, options.serveFlags) : undefined;
  if (auth && !addresses.some(({ name }) => hasPolicy(path.join(folder, name)))) {
    output.write("Setting the first access policy\n");
    const flags = [...pushFlags, ...auth.handoverFlags, "--log-level", "error"];
    const exitCode = await runNodes(cluster, flags, async (end) => {
      await auth.handOver(url, stop);
      end();
    });
    if (exitCode !== exitCodes.ok) return exitCode;
  }
  return await runNodes(cluster, [...pushFlags, ...(auth?.flags ?? options.serveFlags)], async () => {
    await auth?.setFirstPolicy(url, stop);
    if (!stop.aborted) output.write(await banner(addresses, folder, options, auth));
  });
}

interface Cluster {
  readonly addresses: readonly NodeAddress[];
  readonly folder: string;
  readonly output: LineOutput;
  readonly stop: AbortSignal;
}

/**
 * Runs the nodes until they are stopped; resolves with the exit code.
 * @param whenReady Called when all nodes are ready. They stop if it fails, or calls `end`.
 */
async function runNodes(
  { addresses, folder, output, stop }: Cluster,
  flags: readonly string[],
  whenReady: (end: () => void) => Promise<void>,
): Promise<number> {
  const print = await createLinePrinter();
  const ended = new AbortController();
  const end = () => ended.abort();
  let ready = 0;
  let readyWork: Promise<void> | undefined;
  const runs = addresses.map(async (address) => {
    const endedCleanly = await runDevNode({
      url: address.url,
      serveArgs: [...flags, ...serveArgs(address, addresses, folder)],
      pidFile: path.join(folder, `${address.name}.pid`),
      log: (line) => output.write(`${address.name} | ${print(line)}\n`),
      onReady: () => {
        if (++ready < addresses.length) return;
        readyWork = whenReady(end);
        readyWork.catch(end);
      },
      stop: AbortSignal.any([stop, ended.signal]),
    });
    // If a node fails to start, stop the other nodes, so that its error is among the last lines of output.
    end();
    return endedCleanly;
  });
  const cleanStops = await Promise.all(runs);
  await readyWork;
  return cleanStops.every((wasClean) => wasClean) ? exitCodes.ok : exitCodes.failed;
}

/** Creates the push key, unless an earlier run has. Returns the flags for the nodes. */
async function enablePush(folder: string): Promise<string[]> {
  const keyFile = path.join(folder, "push.key");
  const key = Buffer.from(systemRandom.bytes(32)).toString("base64");
  await ignoreInGit(keyFile);
  if (!fs.existsSync(keyFile)) fs.writeFileSync(keyFile, `${key}\n`, { mode: 0o600, flush: true });
  return ["--push-key", keyFile, "--push-allow", "127.0.0.0/8,::1"];
}

function serveArgs({ name, port, peerPort }: NodeAddress, all: readonly NodeAddress[], folder: string): string[] {
  const seeds = all.map((address) => `${host}:${address.peerPort}`).join(",");
  return [
    ...["--data", path.join(folder, name), "--listen", `${host}:${port}`, "--peer-listen", `${host}:${peerPort}`],
    ...["--seeds", seeds, "--bootstrap-expect", String(all.length), "--voters-wanted", String(all.length)],
    ...["--node-id", name],
  ];
}

async function addressesOf({ nodes, port, serveFlags }: DevOptions): Promise<NodeAddress[]> {
  const hasTls = serveFlags.some((flag) => /^--tls-cert(=|$)/.test(flag)) || Boolean(process.env["TAILRACE_TLS_CERT"]);
  const free = port === 0 ? await freePorts(host, 2 * nodes) : [];
  return Array.from({ length: nodes }, (_, i) => {
    const apiPort = free[2 * i] ?? port + portStep * i;
    const peerPort = free[2 * i + 1] ?? apiPort + 1;
    return { name: `n${i + 1}`, port: apiPort, peerPort, url: `${hasTls ? "https" : "http"}://${host}:${apiPort}` };
  });
}

async function banner(
  addresses: readonly NodeAddress[],
  folder: string,
  { push }: DevOptions,
  auth?: DevAuth,
): Promise<string> {
  const tailrace = tailraceCommandLine();
  const [first = "", second = first, third = second] = addresses.map(({ url }) => url);
  // The last node, because the banner suggests killing the first. Only the node knows all sources of its settings.
  const consoleUrl = `${addresses.at(-1)?.url}/console/`;
  const hasConsole = await isServing(consoleUrl);
  const lines = [
    "",
    `A cluster of ${addresses.length} nodes is ready. Its data is in ${folder}`,
    ...addresses.map(({ name, url }) => `  ${name}  ${url}`),
    "",
    ...(hasConsole ? [`Open the console: ${consoleUrl}`, ""] : []),
    ...(first.startsWith("https:")
      ? ["The nodes use TLS. Set TAILRACE_CA, TAILRACE_CERT and TAILRACE_KEY first."]
      : []),
    ...(auth?.advice(tailrace, first) ?? [
      "Try, in another terminal:",
      `  ${tailrace} cluster status --server ${first}`,
      `  echo hello | ${tailrace} append greetings --server ${second}`,
      `  ${tailrace} read greetings --follow --server ${third}`,
    ]),
    ...(push ? [`  ${tailrace} push set hook greetings http://localhost:8787/hook --server ${first}`] : []),
    `  kill -9 $(cat ${path.join(folder, "n1.pid")})    # n1 restarts after a second`,
    "",
  ];
  return lines.map((line) => `${line}\n`).join("");
}
