/**
 * `npm run bench`: runs the benchmarks. bench/README.md describes them.
 * @module
 */
import "../test/support/aws-environment.ts";
import os from "node:os";
import { parseArgs } from "node:util";
import { fifthReleasedCommit } from "../test/support/released.ts";
import { benchArchive } from "./archive.ts";
import { benchClient } from "./client.ts";
import { benchCluster } from "./cluster.ts";
import { benchReclamation } from "./freeing.ts";
import { benchGossip } from "./gossip.ts";
import { benchLifecycle } from "./lifecycle.ts";
import { benchLog } from "./log.ts";
import { benchPeers, peerGroups } from "./peers.ts";
import { benchPush } from "./push.ts";
import { benchRaft } from "./raft.ts";
import { benchReleased } from "./released.ts";
import { benchSecured } from "./secured.ts";
import { benchSnapshots } from "./snapshots.ts";
import { benchSoak } from "./soak.ts";
import { benchStart } from "./start.ts";
import { benchTracing } from "./tracing.ts";

const usage = `Usage: npm run bench -- [PART...] [--folder FOLDER]

Runs the named benchmarks, or else log, freeing, start, tracing, raft and gossip. Their files go to a new folder in
FOLDER, which is removed afterwards. --cluster and --peers are aliases for the parts cluster and peers.

- peers runs the groups answers, small, three-nodes, bulk, web and workers, or only those that are named too. They accept
  --install and --json FILE.
- These groups, client, released, secured and tracing accept --rounds N and --seconds N.
- answers accepts --loads three-100,three-40,lives,capacity,overload,one-500,five-40,far,counts,
  --servers durable-streams,client,electric,ursula and --commit COMMIT.
- web accepts --loads append,readers,streams,memory and --servers rest,durable-streams,electric,ursula.
- released accepts --commit COMMIT and --loads appends,reads,cluster,start.
- lifecycle accepts --seconds N, --cycles N, --streams N and --idle N. --idle accepts
  --loads fill,start,rest,observers,first,busy,pause,kill,rolling,listing,mirror,replace,backup,restore,
  --servers three-nodes,standalone, --memory-mib N, and --data FOLDER, which keeps the data folders for later runs.
- push accepts --seconds N, --loads requests,batches,latency,limited,delayed and --servers standalone,three-nodes.
- secured accepts --loads decisions,tls,quota,listing,tokens, --users N and --tokens N.
- chats accepts --servers released,checkout,nats,python,redis, --nodes N,N, --loads N,N,most,overload,surge,slow,slow-5000,
  --seconds N, --warm-up SECONDS,SECONDS (0: the first minute), --idle N, --commit COMMIT and --install.
- chat-faults accepts --loads freeze,cut, each with any of -http2, -six and -nginx appended.
- stored-chats accepts --chats N.
- fairness accepts --seconds N, --loads WORD,WORD and --servers guide,unlimited.
- archive accepts --megabytes N.
- snapshots accepts --loads open,table,disk,wake.
- soak accepts --minutes N, --answers N and --runtime bun|node|deno.`;

const { values, positionals } = readArguments();
if (values.help) {
  console.log(usage);
  process.exit(0);
}

const rounds = { rounds: positive("rounds", values.rounds), seconds: positive("seconds", values.seconds ?? "2") };
const loads = values.loads?.split(",");
const peersOptions = {
  ...rounds,
  loads,
  servers: values.servers?.split(","),
  install: values.install,
  json: values.json,
  commit: values.commit,
};
const lifecycleOptions = {
  seconds: positive("seconds", values.seconds ?? "10"),
  cycles: values.cycles === undefined ? undefined : positive("cycles", values.cycles),
  streams: values.streams === undefined ? undefined : positive("streams", values.streams),
  idle: values.idle === undefined ? undefined : Math.ceil(positive("idle", values.idle)),
  data: values.data,
  memoryBytes: Math.ceil(positive("memory-mib", values["memory-mib"])) * 2 ** 20,
  servers: peersOptions.servers,
};
const securedOptions = {
  ...rounds,
  loads,
  users: Math.ceil(positive("users", values.users)),
  tokens: Math.ceil(positive("tokens", values.tokens)),
};
const chatsOptions = <Named>(namedLoads: readonly Named[]) => ({
  ...lifecycleOptions,
  commit: values.commit ?? fifthReleasedCommit,
  install: values.install,
  warmUpsS: values["warm-up"].split(",").map((seconds) => (seconds === "0" ? 0 : positive("warm-up", seconds))),
  nodes: values.nodes.split(",").map((nodes) => positive("nodes", nodes)),
  json: values.json,
  loads: loads?.map((load) => namedLoads.find((name) => name === load) ?? positive("loads", load)),
});
const soakOptions = {
  minutes: positive("minutes", values.minutes),
  answers: positive("answers", values.answers),
  runtime: values.runtime,
};

const parts = new Map<string, (folder: string) => Promise<void> | void>([
  ["log", benchLog],
  ["freeing", benchReclamation],
  ["start", benchStart],
  ["secured", (folder) => benchSecured(folder, securedOptions)],
  ["tracing", (folder) => benchTracing(folder, rounds)],
  ["raft", benchRaft],
  ["gossip", benchGossip],
  ["cluster", benchCluster],
  ["lifecycle", (folder) => benchLifecycle(folder, { ...lifecycleOptions, loads })],
  ["push", (folder) => benchPush(folder, { seconds: lifecycleOptions.seconds, loads, servers: peersOptions.servers })],
  ["archive", (folder) => benchArchive(folder, { megabytes: Math.ceil(positive("megabytes", values.megabytes)) })],
  // The other benchmarks need neither the AI SDK nor PostgreSQL.
  [
    "chats",
    async (folder) => {
      const { benchChats, namedLoads } = await import("./chats.ts");
      await benchChats(folder, chatsOptions(namedLoads));
    },
  ],
  [
    "stored-chats",
    async (folder) =>
      (await import("./stored-chats.ts")).benchStoredChats(folder, Math.ceil(positive("chats", values.chats))),
  ],
  [
    "fairness",
    async (folder) =>
      (await import("./fairness.ts")).benchFairness(folder, { ...peersOptions, seconds: lifecycleOptions.seconds }),
  ],
  ["chat-faults", async (folder) => (await import("./chat-faults.ts")).benchChatFaults(folder, loads)],
  ["snapshots", (folder) => benchSnapshots(folder, loads)],
  ["soak", (folder) => benchSoak(folder, soakOptions)],
  ["released", (folder) => benchReleased(folder, { ...rounds, loads, commit: values.commit })],
  ["client", (folder) => benchClient(folder, rounds)],
]);
for (const [name, group] of Object.entries(peerGroups)) {
  parts.set(name, (folder) => benchPeers(folder, name, group, peersOptions));
}

// A benchmark's servers are stopped when this process exits, but an unhandled signal would skip the exit handlers.
for (const signal of ["SIGINT", "SIGTERM"]) process.once(signal, () => process.exit(1));

const words = [...positionals, ...(["cluster", "peers"] as const).filter((name) => values[name])];
const groups = Object.keys(peerGroups);
const peers = words.some((word) => groups.includes(word)) ? [] : groups;
const named = words.flatMap((word) => (word === "peers" ? peers : [word]));
// These benchmarks occupy the whole machine for minutes, so they run only on request.
const onRequest = [
  "archive",
  "chat-faults",
  "chats",
  "client",
  "cluster",
  "fairness",
  "lifecycle",
  "push",
  "released",
  "secured",
  "snapshots",
  "soak",
  "stored-chats",
  ...groups,
];
const usual = [...parts.keys()].filter((name) => !onRequest.includes(name));
for (const name of named.length > 0 ? named : usual) {
  const part = parts.get(name);
  if (!part) exitWithHint(`There is no benchmark "${name}". Choose from: peers, ${[...parts.keys()].join(", ")}`);
  await part(values.folder);
}

function readArguments() {
  try {
    return parseArgs({
      options: {
        help: { type: "boolean", short: "h", default: false },
        folder: { type: "string", default: os.tmpdir() },
        cluster: { type: "boolean", default: false },
        peers: { type: "boolean", default: false },
        install: { type: "boolean", default: false },
        json: { type: "string" },
        rounds: { type: "string", default: "5" },
        seconds: { type: "string" },
        cycles: { type: "string" },
        streams: { type: "string" },
        idle: { type: "string" },
        nodes: { type: "string", default: "3,6" },
        "warm-up": { type: "string", default: "60,0" },
        data: { type: "string" },
        "memory-mib": { type: "string", default: "1536" },
        loads: { type: "string" },
        servers: { type: "string" },
        commit: { type: "string" },
        megabytes: { type: "string", default: "1000" },
        chats: { type: "string", default: "20000" },
        users: { type: "string", default: "100000" },
        tokens: { type: "string", default: "1000000" },
        minutes: { type: "string", default: "10" },
        answers: { type: "string", default: "10" },
        runtime: { type: "string", default: "bun" },
      },
      allowPositionals: true,
    });
  } catch (error) {
    return exitWithHint(error instanceof Error ? error.message : String(error));
  }
}

function exitWithHint(problem: string): never {
  console.error(`${problem}\nSee: npm run bench -- --help`);
  process.exit(2);
}

function positive(name: string, text: string): number {
  const number = Number(text);
  if (!(number > 0)) exitWithHint(`--${name} must be a positive number, not "${text}"`);
  return number;
}
