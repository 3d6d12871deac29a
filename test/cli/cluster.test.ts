/** `tailrace cluster` against nodes of a fake cluster, and against a real standalone node. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as http2 from "node:http2";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import { TailraceError } from "../../src/model/errors.ts";
import type {
  ClusterStatus,
  ClusterView,
  LeadershipMoved,
  LeadershipRequest,
  RecoveryReport,
  RecoveryRequest,
  ServerStatus,
} from "../../src/routing/cluster-view.ts";
import { Features } from "../../src/routing/first-use.ts";
import { startTestNode, type TestNode } from "../protocols/support/test-node.ts";
import { catalogueOf } from "../support/catalogue-of.ts";
import { runCli, startCli } from "../support/cli.ts";
import { listen } from "../support/faulty-link.ts";
import { noTokens } from "../support/no-tokens.ts";
import { startNode } from "../support/node-process.ts";
import { until } from "../support/until.ts";
import { temporaryFolder } from "./support.ts";

const timeout = 120_000;
const folder = temporaryFolder();

/** One node of a fake cluster: it reports a given status, and records the requests. */
class FakeCluster implements ClusterView {
  readonly #self: string;
  leader = "a";
  readonly servers: { -readonly [Key in keyof ServerStatus]: ServerStatus[Key] }[];
  readonly asked: unknown[] = [];

  constructor(self: string, servers: readonly ServerStatus[]) {
    this.#self = self;
    this.servers = servers.map((server) => ({ ...server, isSelf: server.id === self }));
  }

  replicasOf() {
    return { voters: [], leader: undefined };
  }

  archives(): never {
    throw new Error("no test asks for the archive");
  }

  async describe(): Promise<ClusterStatus> {
    return {
      id: "0123456789abcdef",
      leader: this.leader,
      term: 7,
      voters: ["a", "b", "c"],
      votersWanted: 3,
      streams: 2,
      leaderless: { count: 0, first: [] },
      servers: this.servers,
    };
  }

  onChange(): () => void {
    return () => {};
  }

  async policy(): Promise<undefined> {}

  async propose(): Promise<void> {}

  readonly tokens = noTokens;

  readonly features = new Features({
    id: "a",
    streams: { catalogue: catalogueOf([]), meta: { append: async () => 0 } },
  });

  async addVoter(node: string): Promise<readonly string[]> {
    this.asked.push(["add", node]);
    if (node !== "bad") return ["a", "b", "c", node];
    const words = { what: 'Cannot add node "bad"', why: "it is down", todo: "Start it" };
    throw new TailraceError("cluster_refused", words);
  }

  async removeVoter(node: string, force: boolean): Promise<readonly string[]> {
    this.asked.push(["remove", node, force]);
    return ["a", "b", "c"].filter((voter) => voter !== node);
  }

  async recoverStreams(request: RecoveryRequest): Promise<RecoveryReport> {
    this.asked.push(["recover", request]);
    const { lostNodes, accepted } = request;
    const down = ["b", "c"];
    const missing = down.filter((node) => !lostNodes.includes(node));
    const copy = { id: 7, name: "orders", node: "a", endOffset: 1234, term: 3, lost: down, corrupt: [], missing };
    return { clusterId: "c1", down, streams: [{ ...copy, isRecovered: accepted !== undefined }] };
  }

  async transferLeadership(request: LeadershipRequest): Promise<LeadershipMoved> {
    this.asked.push(["transfer", request, this.#self]);
    if (request.kind === "stream") return { moved: 1, failed: 0, failure: undefined };
    return { moved: 4, failed: 1, failure: "node c does not hold it" };
  }
}

const server = (id: string, more: Partial<ServerStatus>): ServerStatus => ({
  id,
  apiUrl: "",
  peerAddress: `10.0.0.1:${id.charCodeAt(0)}`,
  region: "ams",
  role: "voter",
  version: "1.0.0",
  state: "alive",
  stateSinceMicros: undefined,
  isSelf: false,
  leads: { count: 0, first: [] },
  holds: 2,
  health: { kind: "serving" },
  lag: undefined,
  ...more,
});

/** Nodes a and b, each of which answers for itself, and c, which is dead. */
interface Two {
  readonly a: TestNode;
  readonly b: TestNode;
  readonly views: { readonly a: FakeCluster; readonly b: FakeCluster };
}

async function startTwo(): Promise<Two> {
  const servers = [
    server("a", { leads: { count: 1, first: ["orders"] } }),
    server("b", {}),
    server("c", { state: "dead", stateSinceMicros: (Date.now() - 3 * 3_600_000) * 1000, health: undefined }),
  ];
  const views = { a: new FakeCluster("a", servers), b: new FakeCluster("b", servers) };
  const [a, b] = await Promise.all([startTestNode({ cluster: views.a }), startTestNode({ cluster: views.b })]);
  for (const view of [views.a, views.b]) {
    for (const node of view.servers) node.apiUrl = node.id === "a" ? a.url : node.id === "b" ? b.url : "";
  }
  // Only b knows which streams it leads, and how far their followers lag.
  for (const node of views.b.servers) {
    if (node.id === "b") node.leads = { count: 1, first: ["users"] };
    if (node.id === "a") node.lag = { stream: "users", batches: 4000, ms: 65_000, reason: "slow", streams: 1 };
  }
  return { a, b, views };
}

describe("a cluster", () => {
  let two: Two;
  before(async () => {
    two = await startTwo();
  });
  after(async () => {
    await Promise.all([two.a.close(), two.b.close()]);
  });
  const cluster = async (...args: string[]) => {
    const { code, stdout, stderr } = await runCli(two.a.url, ["cluster", ...args]);
    return { code, stdout: stdout.toString(), stderr };
  };

  test("status shows the problems, the commands to run, and the merged reports of all nodes", { timeout }, async () => {
    const { code, stdout, stderr } = await cluster("status");
    assert.deepEqual({ code, stderr }, { code: 0, stderr: "" });
    assert.deepEqual(stdout.split("\n"), [
      "cluster 0123456789abcdef, 3 nodes, 3 voters, leader a, 2 streams",
      'warning: Voter c is down: dead for 3 h. Start it again. If it is permanently gone, run "tailrace cluster remove c" and add another node.',
      "warning: Node a is 4,000 batches, 65 s behind in users: its disk or network can't keep up. " +
        "Check that node's disk and network.",
      "",
      "ID  REGION  ROLE    STATE         LEADS  HOLDS  BEHIND",
      "a   ams     leader  alive         1      2      users: 4,000 batches, 65 s (slow)",
      "b   ams     voter   alive         1      2      -",
      "c   ams     voter   dead for 3 h  0      2      -",
      "",
    ]);
  });

  test("status --strict fails if there are only warnings", { timeout }, async () => {
    const { code, stdout } = await cluster("status", "--strict");
    assert.deepEqual([code, /^problem/m.test(stdout), /^warning/m.test(stdout)], [1, false, true]);
    assert.equal((await cluster("status", "--strict", "--watch")).code, 2);
  });

  test("status without a quorum is a failure", { timeout }, async () => {
    const { views } = two;
    for (const view of [views.a, views.b]) {
      view.leader = "";
      for (const node of view.servers) if (node.id === "b") Object.assign(node, { state: "dead", apiUrl: "" });
    }
    const { code, stdout } = await cluster("status");
    for (const view of [views.a, views.b]) {
      view.leader = "a";
      for (const node of view.servers) if (node.id === "b") Object.assign(node, { state: "alive", apiUrl: two.b.url });
    }
    assert.equal(code, 1);
    assert.match(
      stdout,
      /^problem: The cluster has no majority: 1 of 3 voters is up, and 2 are needed\. Missing: b \(dead\), c \(/m,
    );
  });

  test("status as JSON", { timeout }, async () => {
    const { code, stdout } = await cluster("status", "--json");
    const { servers, findings, ...rest } = JSON.parse(stdout);
    assert.deepEqual(rest, {
      id: "0123456789abcdef",
      leader: "a",
      term: 7,
      voters: ["a", "b", "c"],
      votersWanted: 3,
      streams: 2,
      systemStreams: 0,
      streamsUnknown: false,
      leaderless: 0,
      leaderlessStreams: [],
      unreached: [],
      underReplicated: 0,
      underReplicatedStreams: [],
    });
    assert.deepEqual(servers[0], {
      id: "a",
      apiUrl: two.a.url,
      peerAddress: "10.0.0.1:97",
      region: "ams",
      role: "voter",
      isVoter: true,
      isLeader: true,
      version: "1.0.0",
      state: "alive",
      leads: 1,
      leadsStreams: ["orders"],
      holds: 2,
      health: "serving",
      lag: { stream: "users", batches: 4000, ms: 65_000, reason: "slow", streams: 1 },
    });
    assert.deepEqual(
      findings.map(({ severity }: { severity: string }) => severity),
      ["warning", "warning"],
    );
    assert.equal(code, 0);
  });

  test("members", { timeout }, async () => {
    const { stdout } = await cluster("members");
    assert.deepEqual(stdout.split("\n"), [
      `ID  REGION  ROLE    STATE         VERSION  API${" ".repeat(two.a.url.length - 3)}  PEER`,
      `a   ams     leader  alive         1.0.0    ${two.a.url}  10.0.0.1:97`,
      `b   ams     voter   alive         1.0.0    ${two.b.url}  10.0.0.1:98`,
      `c   ams     voter   dead for 3 h  1.0.0    -${" ".repeat(two.a.url.length - 1)}  10.0.0.1:99`,
      "",
    ]);
    const asJson = (await cluster("members", "--json")).stdout.trimEnd().split("\n");
    assert.deepEqual(
      asJson.map((line) => JSON.parse(line).id),
      ["a", "b", "c"],
    );
  });

  const changes: { args: string[]; asked: unknown[]; code: number; printed: string; json: object }[] = [
    {
      args: ["add", "d"],
      asked: ["add", "d"],
      code: 0,
      printed: "node d is a voter; the voters are a, b, c, d\n",
      json: { voters: ["a", "b", "c", "d"] },
    },
    {
      args: ["remove", "b"],
      asked: ["remove", "b", false],
      code: 0,
      printed: "node b is not a voter any more; the voters are a, c\n",
      json: { voters: ["a", "c"] },
    },
    {
      args: ["remove", "b", "--force"],
      asked: ["remove", "b", true],
      code: 0,
      printed: "node b is not a voter any more; the voters are a, c\n",
      json: { voters: ["a", "c"] },
    },
    {
      args: ["transfer", "orders", "--to", "b"],
      asked: ["transfer", { kind: "stream", name: "orders", to: "b" }, "a"],
      code: 0,
      printed: "1 stream has a new leader\n",
      json: { moved: 1, failed: 0 },
    },
    {
      args: ["transfer", "--from", "a"],
      asked: ["transfer", { kind: "node", id: "a", to: undefined }, "a"],
      code: 1,
      printed: "4 streams have a new leader; 1 was not transferred: node c does not hold it.\n",
      json: { moved: 4, failed: 1, failure: "node c does not hold it" },
    },
    {
      args: ["transfer", "--spread"],
      asked: ["transfer", { kind: "spread" }, "a"],
      code: 1,
      printed: "4 streams have a new leader; 1 was not transferred: node c does not hold it.\n",
      json: { moved: 4, failed: 1, failure: "node c does not hold it" },
    },
  ];
  for (const { args, asked, code, printed, json } of changes) {
    test(args.join(" "), { timeout }, async () => {
      assert.deepEqual(await cluster(...args), { code, stdout: printed, stderr: "" });
      assert.deepEqual(two.views.a.asked.at(-1), asked);
      assert.deepEqual(JSON.parse((await cluster(...args, "--json")).stdout), json);
    });
  }

  const planned = { subject: "c1", losses: [{ id: 7, stream: "", from: 1234, term: 3 }] };
  const applied = ["recover", { lostNodes: ["b", "c"], accepted: planned }];

  test("recover leads from a preview to a plan, and carries it out", { timeout }, async () => {
    const file = path.join(temporaryFolder(), "plan.json");
    const early = await cluster("recover", "b", "--save-plan", file);
    assert.deepEqual([early.code, early.stderr], [1, "tailrace: No plan was saved: first start or name c.\n"]);
    assert.match(early.stdout, /waiting for c\n.*run "tailrace cluster recover b c --save-plan plan\.json"\.\n$/s);
    assert.deepEqual(await cluster("recover", "b", "c", "--save-plan", file), {
      code: 0,
      stdout:
        "STREAM  COPY LEFT  MAY BE LOST                  LOST COPIES  STATE\n" +
        "orders  a          records from offset 1234 on  b, c         accepts no appends\n\n" +
        "Down: b, c. If a node's disk still exists, start the node with it instead. A recovery excludes their disks for good.\n" +
        "Nothing was changed.\n" +
        `Next: only if the disks of b, c are lost for good, run "tailrace cluster recover --plan ${file}".\n`,
      stderr: "",
    });
    // As PowerShell redirects it.
    const saved = (await cluster("recover", "b", "c", "--save-plan", "-")).stdout;
    assert.equal(saved, fs.readFileSync(file, "utf8"));
    fs.writeFileSync(file, `\ufeff${saved.replaceAll("\n", "\r\n")}`, "utf16le");
    const done = await cluster("recover", "--plan", file);
    assert.deepEqual([done.code, two.views.a.asked.at(-1)], [0, applied]);
    assert.match(done.stdout, / recovered\n.*Next: start b, c with empty data folders.*cluster status"\.\n$/s);

    fs.writeFileSync(file, "my notes");
    assert.match((await cluster("recover", "b", "c", "--save-plan", file)).stderr, /exists, and is not a plan/);
    fs.writeFileSync(file, saved.slice(0, -5));
    assert.match((await cluster("recover", "--plan", file)).stderr, /is not a complete plan/);
    fs.writeFileSync(file, saved.replace("cluster recover", "restore"));
    assert.match((await cluster("recover", "--plan", file)).stderr, /is a plan for "tailrace restore"/);
  });

  test("recover --accept-loss prints its plan, and applies only that", { timeout }, async () => {
    const { code, stdout, stderr } = await cluster("recover", "b", "c", "--accept-loss", "--json");
    const row = {
      stream: "orders",
      copy: { node: "a", endOffset: 1234 },
      lost: ["b", "c"],
      missing: [],
      recovered: true,
    };
    assert.deepEqual([code, JSON.parse(stdout), two.views.a.asked.at(-1)], [0, row, applied]);
    assert.match(stderr, /^tailrace: giving up records from offset 1234 on of "orders"\n/);
  });

  test("a rejected change exits with 1 and prints a hint", { timeout }, async () => {
    assert.deepEqual(await cluster("add", "bad"), {
      code: 1,
      stdout: "",
      stderr: 'tailrace: Cannot add node "bad": it is down. Start it.\n',
    });
  });

  for (const args of [
    ["transfer"],
    ["transfer", "orders", "--from", "a"],
    ["transfer", "--from", "a", "--spread"],
    ["transfer", "--spread", "--to", "b"],
  ]) {
    test(`${args.join(" ")} is a usage error`, { timeout }, async () => {
      const { code, stderr } = await cluster(...args);
      assert.equal(code, 2);
      assert.match(stderr, /^tailrace: .*--spread.*\n$/);
    });
  }
});

test("status --watch switches to another node when its node goes away", { timeout }, async () => {
  const two = await startTwo();
  const run = startCli(two.a.url, ["cluster", "status", "--watch", "--json"]);
  await until(() => run.stdoutBytes() > 0);
  two.views.b.leader = "b";
  await two.a.close();
  const seen = run.stdoutBytes();
  await until(() => run.stdoutBytes() > seen);
  run.kill("SIGINT");
  const { code, stdout, stderr } = await run.ended;
  await two.b.close();
  const leaders = stdout
    .toString()
    .trimEnd()
    .split("\n")
    .map((line) => JSON.parse(line).leader);
  assert.deepEqual([code, stderr, leaders[0], leaders.at(-1)], [130, "", "a", "b"]);
});

test("status --watch doesn't wait long for a silent node, nor says to start one that is up", { timeout }, async (t) => {
  const two = await startTwo();
  let timeoutMs = Number.NaN;
  const silent = http2.createServer(({ headers }) => {
    timeoutMs = Number.parseInt(`${headers["connect-timeout-ms"] ?? headers["grpc-timeout"]}`, 10);
  });
  silent.on("sessionError", () => {});
  const silentUrl = await listen(silent);
  t.after(() => Promise.all([two.a.close(), two.b.close(), silent.close()]));
  const b = two.views.a.servers.find(({ id }) => id === "b") ?? assert.fail();
  const firstUpdate = async (apiUrl: string) => {
    b.apiUrl = apiUrl;
    const run = startCli(two.a.url, ["cluster", "status", "--watch"]);
    await until(() => run.stdoutBytes() > 0);
    run.kill("SIGINT");
    return (await run.ended).stdout.toString();
  };
  assert.match(await firstUpdate(silentUrl), /Node b is up, but does not answer at .*took too long/);
  assert.ok(timeoutMs <= 2_000, `${timeoutMs}`);
  assert.match(await firstUpdate("http://127.0.0.1:1"), /Node b is up, but .*Set its --advertise-api/);
});

test("a standalone node is shown as a cluster of one", { timeout }, async () => {
  const node = await startNode({ data: path.join(folder, "alone") });
  await runCli(node.url, ["append", "orders"], Buffer.from("a\n"));
  const { code, stdout } = await runCli(node.url, ["cluster", "status"]);
  assert.equal(code, 0);
  const [head = "", verdict, , , row = ""] = stdout.toString().split("\n");
  assert.match(head, /^cluster [0-9a-f]{32}, 1 node, 1 voter, leader \S+, 1 stream$/);
  assert.equal(verdict, "nothing is wrong");
  assert.match(row, /^\S+ +- +leader +alive +1 +1 +-$/);
  const rejected = await runCli(node.url, ["cluster", "remove", "n2"]);
  assert.equal(rejected.code, 1);
  assert.match(rejected.stderr, /^tailrace: Cannot remove node "n2": this is a standalone node\. .*--peer-listen.*\n$/);
  await node.end("SIGTERM");
});

test("an unreachable node is an error", { timeout }, async () => {
  const { code, stderr } = await runCli("http://127.0.0.1:1", ["cluster", "status", "--watch"]);
  assert.equal(code, 3);
  assert.match(stderr, /^tailrace: cannot connect to a node: .*\n$/);
});
