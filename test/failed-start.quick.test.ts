/**
 * A start that fails at any stage leaves no port, timer or lock in the process. Neither does a stop.
 */
import assert from "node:assert/strict";
import * as net from "node:net";
import * as path from "node:path";
import { describe, test } from "node:test";
import { type Logger, pino } from "pino";
import type { ClusterOptions } from "../src/model/cluster-options.ts";
import { createNode, type NodeOptions } from "../src/node.ts";
import { audience, Credentials, issuer } from "./protocols/support/secured-node.ts";
import { smallLog, temporaryFolder } from "./support/data-folder.ts";

type Options = NodeOptions & { readonly listen: { readonly host: string; readonly port: number } };

interface Failure {
  readonly stage: string;
  readonly error: RegExp;
  /** Changes options that work into options that fail. */
  readonly spoil: (options: Options) => Partial<NodeOptions>;
}

const host = "127.0.0.1";
const credentials = await Credentials.create(temporaryFolder());

const failures: readonly Failure[] = [
  {
    stage: "credentials",
    error: /Cannot use the key set/,
    spoil: ({ dataFolder }) => ({
      tokens: { keySet: { file: path.join(dataFolder, "missing.json") }, issuers: [issuer], audiences: [audience] },
      insecure: { noTls: true, noAuthentication: true },
    }),
  },
  { stage: "ports", ...failAtLogLine(/^Listening at/) },
  { stage: "storage", error: /another-id/, spoil: () => ({ nodeId: "another-id" }) },
  { stage: "policy", ...failAtLogLine(/^Anyone who/) },
  { stage: "service", ...failAtLogLine(/^Opened the data folder/) },
];

const clusterFailures: readonly Failure[] = [
  {
    stage: "ports, at the peer port",
    error: /in use/,
    spoil: ({ cluster, listen }) => (cluster ? { cluster: { ...cluster, peerListen: listen } } : {}),
  },
  {
    stage: "cluster",
    error: /too long for a gossip message/,
    spoil: ({ cluster }) => (cluster ? { cluster: { ...cluster, region: "x".repeat(1_000) } } : {}),
  },
];

for (const isInCluster of [false, true]) {
  describe(isInCluster ? "a node of a cluster" : "a standalone node", () => {
    for (const { stage, error, spoil } of isInCluster ? [...failures, ...clusterFailures] : failures) {
      test(`leaves no port, timer or lock if its start fails at the stage ${stage}`, async () => {
        const options = await workingOptions(isInCluster);
        const startAndStop = async () => await (await createNode(options)).close();
        assert.deepEqual(await timersLeftBy(startAndStop), []);

        const failedStart = () => assert.rejects(createNode({ ...options, ...spoil(options) }), error);
        assert.deepEqual(await timersLeftBy(failedStart), []);

        // This needs the same ports, and the lock of the same data folder.
        await startAndStop();
      });
    }
  });
}

/** Fails the start within a stage that no option can make fail: the logger throws when that stage writes a line. */
function failAtLogLine(line: RegExp): Omit<Failure, "stage"> {
  const write = (text: string) => {
    if (line.test(JSON.parse(text).msg)) throw new Error("the logger failed");
  };
  const logger: Logger = pino({ level: "info" }, { write });
  return { error: /the logger failed/, spoil: () => ({ logger }) };
}

async function workingOptions(isInCluster: boolean): Promise<Options> {
  const [api, peer] = await Promise.all([listening(), listening()]);
  const addressOf = (server: net.Server) => ({ host, port: (server.address() as net.AddressInfo).port });
  const cluster: ClusterOptions = {
    peerListen: addressOf(peer),
    seeds: [],
    region: "",
    role: "voter",
    votersWanted: 1,
  };
  const options = {
    dataFolder: temporaryFolder(),
    listen: addressOf(api),
    tls: credentials.server,
    // Makes the node count as reachable, so that it logs a warning once it knows that there is no policy.
    trustedProxies: ["127.0.0.2"],
    logger: pino({ level: "silent" }),
    log: smallLog,
  };
  await Promise.all([api, peer].map((server) => new Promise((resolve) => server.close(resolve))));
  return isInCluster ? { ...options, cluster } : options;
}

function listening(): Promise<net.Server> {
  return new Promise((resolve) => {
    const server = net.createServer().listen(0, host, () => resolve(server));
  });
}

/** The stack traces of the timers that `work` has set, and that are still pending when it ends. */
async function timersLeftBy(work: () => Promise<void>): Promise<readonly string[]> {
  const { setTimeout, setInterval, clearTimeout, clearInterval } = globalThis;
  const pending = new Map<unknown, string>();
  const tracked = (set: typeof setTimeout, repeats: boolean) => (wake: () => void, delayMs: number) => {
    const timer = set(() => {
      if (!repeats) pending.delete(timer);
      wake();
    }, delayMs);
    pending.set(timer, new Error(`a timer of ${delayMs} ms`).stack ?? "");
    return timer;
  };
  const clear = (timer: Parameters<typeof clearTimeout>[0]) => {
    pending.delete(timer);
    clearTimeout(timer);
  };
  Object.assign(globalThis, {
    setTimeout: tracked(setTimeout, false),
    setInterval: tracked(setInterval as typeof setTimeout, true),
    clearTimeout: clear,
    clearInterval: clear,
  });
  try {
    await work();
    return [...pending.values()];
  } finally {
    Object.assign(globalThis, { setTimeout, setInterval, clearTimeout, clearInterval });
  }
}
