/**
 * How `npm test` and `npm run test:long` treat the test files. An entry is a file, or a path prefix.
 * A file that is in none of these lists belongs to `npm test`, runs in parallel with other files, and is rerun if it
 * fails.
 * @module
 */

/**
 * Files that only `npm run test:long` runs. In `npm test`, `test/cluster/faults.test.ts` tries one fault of each kind.
 */
export const long = [
  ...names("test/cluster/", [
    ...[
      "cuts",
      "corruption",
      "corrupt-journal",
      "corrupt-meta",
      "disks",
      "even-voters",
      "fly",
      "fly-public",
      "health",
      "hosts",
      "judge",
    ],
    ...["kills", "lag", "lagging-names", "leader-kill", "lost-meta", "majority-lost", "moved-away", "moves", "pauses"],
    ...["random-faults", "replication-factor", "restarts", "retention", "slow", "slow-streams", "stops"],
    ...["archive-dormant", "archive-small-disks"],
    ...["strange-folders", "tls", "trimmed", "twenty", "voters", "bad-network"],
    ...[
      "backup-leaderless",
      "kubernetes-operations",
      "lost-copies",
      "only-copy",
      "peer-renewal",
      "regions",
      "slow-links",
      "starved",
      "tail-command",
      "upgrade-rolling",
      "upgrade-secured",
    ],
  ]),
  ...names("test/durability/", [
    "full-disk",
    "kill-changes",
    "kill-reclamation",
    "kill-recovery",
    "laps",
    "start",
    "syncs",
  ]),
  ...names("test/deploy/", ["image-build", "image-runtimes", "release-build"]),
  "test/archive/real-servers.test.ts",
  "test/browser/protocols.test.ts",
  "test/cluster/deadlines.test.ts",
  "test/protocols/declared-length.test.ts",
  ...names("test/observability/", ["alerts", "dashboard", "limits", "runtimes", "series"]),
  ...names("test/cli/", ["backup-silent-bucket", "debug-runtimes", "top-many-streams"]),
  "test/offline/repair-flips.test.ts",
  "test/format/archive.test.ts",
  ...names("test/trace/", ["collector", "mixed-cluster"]),
  ...names("test/project/", ["install"]),
  // `npm test` has the first half of these random runs.
  ...names("test/sim/", ["cluster-2", "runs-2"]),
  "test/real-input.test.ts",
];

/**
 * Files that both suites run. In `npm run test:long` they test more, or draw other random inputs: see
 * test/support/long.ts.
 */
export const longer = [
  "src/",
  ...names("test/sim/", ["cluster-1", "cluster-2", "cluster-rules", "gossip-rules", "rules", "runs-1", "runs-2"]),
  ...names("test/sim/", ["lifecycle", "lifecycle-rules", "dormancy-rules", "archive", "archive-rules"]),
  "test/sim/runs-profiles.test.ts",
  "test/durability/kill.test.ts",
  "test/durability/memory.test.ts",
  "test/cluster/copied-folders.test.ts",
  "test/cluster/groups.test.ts",
  "test/cluster/push.test.ts",
  ...names("test/client/", ["cluster", "leader-changes", "positions", "restarts"]),
  "test/browser/cluster.test.ts",
  "test/console/tail.test.ts",
  "test/durable-streams/failover.test.ts",
  "test/protocols/long-tails.test.ts",
  "test/offline/repair.test.ts",
];

/**
 * Files that load the machine, or in which nodes wait for each other. At most two of them run at a time.
 */
export const heavy = [
  "test/browser/",
  "test/cluster/",
  "test/console/",
  ...names("test/archive/", ["outage", "real-servers"]),
  ...names("test/client/", ["cluster", "leader-changes", "restored", "workerd"]),
  "test/protocols/withdrawn-trust.test.ts",
  ...names("test/durable-streams/", ["conformance", "failover", "lagging-nodes"]),
  ...names("test/deploy/", ["image-build", "image-runtimes", "release-build"]),
  "test/durability/",
  ...names("test/trace/", ["cluster", "collector", "mixed-cluster"]),
  ...names("test/observability/", ["alerts", "dashboard", "limits", "runtimes", "series"]),
  ...names("test/project/", ["package", "client-package", "install"]),
  "test/real-input.test.ts",
  ...names("test/sim/", ["rules", "cluster-rules", "gossip-rules", "lifecycle-rules", "dormancy-rules"]),
  "test/sim/archive-rules.test.ts",
];

/**
 * Files that run in their own network namespace, apart from other machines and tests. Their nodes listen on all
 * interfaces, or they replace a cloud's metadata service by a mock, or they run Chromium, which aborts its requests
 * when another test adds or removes a simulated host's network interface.
 */
export const isolated = [
  "test/browser/",
  "test/console/",
  "test/durable-streams/caches.test.ts",
  ...names("test/examples/", ["answer", "chat"]),
  "test/archive/credentials.test.ts",
  "test/cli/open-nodes.test.ts",
  "test/cluster/open-peer-ports.test.ts",
  "test/transport/origins.test.ts",
];

/**
 * Files that start no processes, and are never rerun: a failure is a bug, even if another random input doesn't
 * reproduce it.
 */
export const inProcess = ["src/", "test/sim/"];

/** Unit tests that `npm run check` leaves to `npm test`: each takes more than a second. */
export const slowUnits = [
  ...names("src/client/", ["appender-resends", "cluster-transport", "cursor", "follower", "worker"]),
  ...names("src/consumer/", ["keyed-log", "leases"]),
  ...names("src/http/", ["http2-client", "http2/server-connection", "port"]),
  ...names("src/log/", ["control-batches", "data-folder", "memory", "read/log-reader"]),
  ...names("src/raft/", ["campaign-limit", "memory", "scripts"]),
  ...names("src/server/", ["forward/cluster-streams", "forward/leader-route", "service/operations/receive"]),
  ...names("src/sim/history/", ["agreement", "check"]),
  ...names("src/stream/", ["local-streams", "many-streams"]),
  ...names("src/", ["cli/append/line-batcher", "host/node-disk", "push/sender", "replica/raft-driver"]),
];

function names(folder, files) {
  return files.map((file) => `${folder}${file}.test.ts`);
}
