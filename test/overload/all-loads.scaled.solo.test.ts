/** A node with the memory that fly.toml gives it, under all greedy loads at once. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as http2 from "node:http2";
import * as path from "node:path";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { needsMounts } from "../observability/support/control-groups.ts";
import { askRpc, audience, type Credential, Credentials, issuer } from "../protocols/support/secured-node.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { delayedRecord, delayForMany, pushToSilence, rpc } from "../support/greedy-consumers.ts";
import { isLong } from "../support/long.ts";
import { ServerProcess, startNode } from "../support/node-process.ts";
import { pushArgs } from "../support/push-node.ts";
import { startPushReceiver } from "../support/push-receiver.ts";
import { runtimeCommand } from "../support/runtime.ts";
import { appendsTo, type FrontRequest, followsOf, readsOf } from "./support/fronts.ts";
import type { GreedyPlan } from "./support/greedy-calls.ts";
import { memoryLimit, peakBytes } from "./support/memory-limit.ts";

const limitBytes = 1 << 30;
const loadMs = isLong ? 60_000 : 20_000;
const options = { ...needsMounts, timeout: 400_000 };

test("the node stays within 1 GiB, and a well-behaved caller gets no error", options, async () => {
  const folder = temporaryFolder();
  const known = await Credentials.create(folder);
  const { server, authority } = known;
  const ca = authority.pem;
  const args = [
    ...["--tls-cert", server.cert, "--tls-key", server.key, "--client-ca", authority.ca, ...pushArgs(folder)],
    ...["--jwt-keys", known.keySet, "--jwt-issuers", issuer, "--jwt-audiences", audience],
  ];
  using limit = memoryLimit(limitBytes, path.join(folder, "groups"));
  await using stack = new AsyncDisposableStack();
  const node = await startNode({ data: path.join(folder, "data"), args, ca, wrapper: limit.wrapper });
  stack.defer(async () => void (await node.end("SIGKILL")));
  const { url } = node;
  assert.doesNotMatch(node.output(), /of memory/);
  const allow = ["create", "append", "read", "configure"];
  const rules = [
    { subject: `jwt:${issuer}:*`, allow, streams: ["*"] },
    { subject: "anonymous", allow: ["view"], streams: ["public"] },
  ];
  const admin = await known.certificate("root", { roles: ["admin"] });
  const set = await askRpc(
    url,
    "AccessService/SetPolicy",
    { policy: JSON.stringify({ rules }), expectedVersion: 0 },
    admin,
  );
  assert.equal(set.status, 200, set.body);

  const good = await known.token("good");
  const subscriber = async (prefix: string) => ({ url, prefix, credential: await known.token(prefix) });
  // Each of its calls opens a connection. Before the handshake, only its address tells it from the others.
  const tls = { ...good.tls, localAddress: "127.0.0.2", timeout: 60_000 };
  const worker = { url, prefix: "good", credential: { ...good, tls } };
  const receiver = stack.use(await startPushReceiver());
  await rpc(worker, "PushService/SetSubscription", {
    name: "good",
    streams: "good/pushed",
    url: receiver.url,
    secret: receiver.secret,
  });
  const silent = stack.use(await pushToSilence(await subscriber("silent")));
  stack.use(await delayForMany(await subscriber("delaying")));
  let pushed = 0;
  async function push(): Promise<void> {
    await rpc(worker, "LogService/Append", { stream: "good/pushed", records: [{ value: btoa("x") }] });
    await receiver.records(++pushed);
  }
  async function work(): Promise<void> {
    const group = { stream: "good/jobs", group: "workers" };
    await rpc(worker, "LogService/Append", { stream: group.stream, records: [delayedRecord(), {}] });
    assert.ok((await rpc(worker, "ConsumerService/ReceiveRecords", group)).records.length > 0);
  }

  const session = http2.connect(url, { ca, settings: { initialWindowSize: 8 << 20 } }).on("error", () => {});
  stack.defer(() => session.destroy());
  const fill = (stream: string, bytes: number) => call(session, appendsTo(stream, bytes)[1] as FrontRequest, good);
  for (const stream of ["greedy/large", "greedy/large"]) await fill(stream, 4e6);
  for (const stream of ["greedy/uploads", "good/appends", "good/small"]) await fill(stream, 64);
  await fill("good/large", 1e6);

  const tokens = await Promise.all(Array.from({ length: 17 }, (_, at) => known.token(`user-${at}`)));
  const plan: GreedyPlan = { url, ca, users: tokens.map(({ headers }) => headers["authorization"] ?? "") };
  const planFile = path.join(folder, "plan.json");
  fs.writeFileSync(planFile, JSON.stringify(plan));
  const greedy = new ServerProcess([...runtimeCommand("./support/greedy-calls", import.meta.url), planFile]);
  stack.defer(async () => void (await greedy.end("SIGKILL")));

  const endMs = performance.now() + loadMs;
  // The loads must reach the node's memory, however slow the machine is.
  const awaited = ["uploads: 429", "slow anonymous uploads: 401", "stalled readers: 200"];
  const isOver = () =>
    greedy.ending !== undefined ||
    (performance.now() > endMs && awaited.every((line) => greedy.output().split("\n").includes(line)));
  const figures: string[] = [];
  /** Repeats the steps until the load has lasted long enough. */
  async function repeat(name: string, steps: readonly (() => Promise<unknown>)[]): Promise<void> {
    const times = [];
    while (!isOver()) {
      const startMs = performance.now();
      await steps[times.length % steps.length]?.();
      times.push(Math.round(performance.now() - startMs));
      await sleep(100);
    }
    times.sort((a, b) => a - b);
    figures.push(`${times.length} ${name}: median ${times[times.length >> 1]} ms, at most ${times.at(-1)} ms`);
  }
  const calls = (requests: readonly FrontRequest[], until?: RegExp) =>
    requests.map((request) => () => call(session, request, good, until));
  const outcomes = await Promise.allSettled([
    repeat("small appends", calls(appendsTo("good/appends", 64))),
    repeat("appends of 1 MB", calls(appendsTo("good/appends", 1e6))),
    repeat("small reads", calls(readsOf("good/small"))),
    repeat("reads of 1 MB", calls(readsOf("good/large"))),
    repeat("live reads", calls(followsOf("good/small"), /x{16}|eHh4eHh4/)),
    repeat("pushes", [push]),
    repeat("jobs", [work]),
  ]);

  assert.equal(node.ending, undefined, node.output().slice(-2_000));
  const peak = peakBytes(node.pid);
  console.log(
    `# peak of ${peak >> 20} MiB, limit ${limit.isEnforced ? "enforced" : "imitated"}\n# ${figures.join("\n# ")}`,
  );
  assert.deepEqual(
    outcomes.flatMap((outcome) => (outcome.status === "rejected" ? String(outcome.reason) : [])),
    [],
  );
  assert.ok(peak < limitBytes);
  assert.equal(greedy.ending, undefined, greedy.output());
  // The loads must not have failed for another reason.
  assert.ok(silent.connections() > 0);
  assert.doesNotMatch(greedy.output(), /: (40[0345]|41\d|5\d\d)$/m);
  assert.doesNotMatch(node.output(), /"level":"(error|fatal)"/);
});

/** Resolves at the successful end of the response, or when its body matches `until`. */
function call(session: http2.ClientHttp2Session, request: FrontRequest, by: Credential, until?: RegExp): Promise<void> {
  const { name, path: target, headers, body } = request;
  return new Promise((resolve, reject) => {
    const stream = session.request({ ...headers, ...by.headers, ":method": body ? "POST" : "GET", ":path": target });
    const fields: Record<string, unknown> = {};
    let text = "";
    for (const event of ["response", "trailers"]) stream.on(event, (received) => Object.assign(fields, received));
    stream.setEncoding("latin1").on("data", (chunk) => {
      text = (text + chunk).slice(-2_000);
      if (!until?.test(text)) return;
      resolve();
      stream.close(http2.constants.NGHTTP2_CANCEL);
    });
    stream.on("error", reject).on("close", () => {
      const isGrpc = headers["content-type"]?.includes("grpc");
      const isOk = isGrpc
        ? fields["grpc-status"] === "0" || /grpc-status: ?0/.test(text)
        : Number(fields[":status"]) < 300;
      if (isOk && !stream.rstCode && until === undefined) resolve();
      else reject(new Error(`${name} ${target}: ${stream.rstCode} ${JSON.stringify(fields)} ${text.slice(-400)}`));
    });
    stream.end(body);
  });
}
