/** The program of examples/go with tokens that expire, frozen nodes, and records that fail. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import { connect, type Tailrace, text } from "../../src/client/index.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { type DevCluster, startDev } from "../support/dev-cluster.ts";
import { startLink } from "../support/faulty-link.ts";
import { ServerProcess } from "../support/node-process.ts";
import { until } from "../support/until.ts";
import { buildGoExample, needsGo } from "./support/go-program.ts";

const options = { timeout: 300_000 };

describe("the program in Go", needsGo, () => {
  const data = temporaryFolder();
  const adminToken = path.join(data, "admin.token");
  const started: ServerProcess[] = [];
  let program: string;
  let node: DevCluster;
  let tailrace: Tailrace;

  /** @param input Its standard input. */
  function start(args: string[], { nodes = node.urls, tokenFile = adminToken, input = "" } = {}): ServerProcess {
    const env = { TAILRACE_NODES: nodes.join(), TAILRACE_TOKEN_FILE: tokenFile };
    const running = new ServerProcess(["/bin/bash", "-c", 'exec "$@" <<< "$0"', input, program, ...args], { env });
    started.push(running);
    return running;
  }
  const append = (stream: string, value: string, close = false) =>
    tailrace.stream(stream, { codec: text }).append(value, { close });

  before(async () => {
    [program, node] = await Promise.all([buildGoExample(), startDev({ nodes: 1, data, auth: true })]);
    tailrace = connect(node.urls, { token: fs.readFileSync(adminToken, "utf8").trim() });
  }, options);

  after(async () => {
    await Promise.all([...started.map((running) => running.end("SIGKILL")), tailrace?.close()]);
    await node?.end("SIGTERM");
  });

  test("renews the token of a tail, and exits if the new one is rejected too", options, async () => {
    const tokenFile = path.join(temporaryFolder(), "token");
    const tokenFor = async (expiresInS: number) =>
      (await tailrace.services.access.createToken({ allow: ["view"], streams: ["renewed"], expiresInS })).token;
    await append("renewed", "before");
    const [long, short] = [await tokenFor(3_600), await tokenFor(6)];
    const staleFile = `${tokenFile}.stale`;
    for (const file of [tokenFile, staleFile]) fs.writeFileSync(file, short);
    const tail = start(["tail", "renewed", "0"], { tokenFile });
    const stale = start(["tail", "renewed", "0"], { tokenFile: staleFile });
    await tail.untilPrinted("before");
    fs.writeFileSync(tokenFile, long);
    assert.equal(await stale.ended, 1);
    assert.match(stale.output(), /^0 before\nREASON_UNAUTHENTICATED: /);
    await append("renewed", "after", true);
    assert.deepEqual([await tail.ended, tail.output()], [0, "0 before\n1 after\n"]);
  });

  test(
    "works on a pattern from its first records, and a failed record holds back only its stream",
    options,
    async () => {
      for (const value of ["a", "fail", "b"]) await append("orders/1", value);
      const worker = start(["work", "orders/*", "billing"]);
      await worker.untilPrinted("record 1 of orders/1 failed");
      await append("orders/2", "c");
      await worker.untilPrinted("orders/2 0 c");
      assert.doesNotMatch(worker.output(), /orders\/1 2 b/);

      await tailrace.stream("dead").create();
      await tailrace.services.push.setSubscription({ name: "billing", deadLetterStream: "dead", deliveriesMax: 2 });
      await worker.untilPrinted("orders/1 2 b");
      await until(
        async () => (await tailrace.services.push.getSubscription({ name: "billing" })).subscription?.lag === 0n,
      );
      assert.equal(await worker.end("SIGTERM"), 0);
      assert.deepEqual(worker.output().match(/^orders.*/gm), ["orders/1 0 a", "orders/2 0 c", "orders/1 2 b"]);

      const mistaken = start(["work", "others/*", "billing"]);
      assert.equal(await mistaken.ended, 1);
      assert.match(mistaken.output(), /^REASON_INVALID_FIELD: /);
    },
  );

  test("says why it keeps trying after a failed TLS handshake", options, async () => {
    const nodes = node.urls.map((url) => url.replace("http:", "https:"));
    await start(["tail", "orders/1", "0"], { nodes }).untilPrinted("tls: ");
  });

  test("leaves a silent node long before its pings would notice", options, async () => {
    using link = await startLink(node.urls[0] ?? "");
    const nodes = [link.url, ...node.urls];
    await append("frozen/1", "first");
    const tail = start(["tail", "frozen/1", "0", "2"], { nodes });
    const worker = start(["work", "frozen/*", "frozen"], { nodes });
    await Promise.all([tail.untilPrinted("first"), worker.untilPrinted("first")]);
    link.isDown = true;
    link.silence();
    const silentSinceMs = performance.now();
    const appending = start(["append", "frozen/1"], { nodes, input: "second" });
    assert.deepEqual([await appending.ended, appending.output()], [0, "1\n"]);
    assert.deepEqual([await tail.ended, tail.output()], [0, "0 first\n1 second\n"]);
    await worker.untilPrinted("second");
    // It takes 3 s. gRPC itself gives up on a new connection after 20 s, and on a pinged one after 30 s.
    assert.ok(performance.now() - silentSinceMs < 10_000);
  });
});
