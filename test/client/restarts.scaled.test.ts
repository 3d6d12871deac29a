/** Clients on each runtime, while their node restarts. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { connect, text } from "../../src/client/index.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { isLong } from "../support/long.ts";
import { type NodeProcess, ServerProcess, startNode } from "../support/node-process.ts";
import { compileForNode, hasDeno, programsOf, removeCompiled } from "../support/runtimes.ts";
import { until } from "../support/until.ts";

const restarts = isLong ? 10 : 2;
const source = "test/client/support/counting-client.ts";

const data = temporaryFolder();
let node: NodeProcess;
before(async () => {
  compileForNode(source);
  node = await startNode({ data });
});
after(async () => {
  removeCompiled();
  await node.end("SIGTERM");
});

const protocols = ["fetch", "http2", "grpc"];

test("C090, C092: busy and idle clients continue after each restart, without a failed append, a gap or a duplicate", {
  timeout: 300_000,
}, async () => {
  const { url } = node;
  const programs = programsOf(source)
    .filter(({ runtime }) => runtime !== "deno" || hasDeno)
    .map(({ runtime, program }) => new ServerProcess([...program, url, runtime]));
  const read = (program: ServerProcess, protocol: string) =>
    [...program.output().matchAll(new RegExp(`^${protocol} (\\d+)$`, "gm"))].map(([, number]) => Number(number));
  const counts = () => programs.flatMap((each) => protocols.map((protocol) => read(each, protocol).length));
  const untilProgress = async () => {
    const before = counts();
    await until(
      () =>
        counts().every((count, i) => count > (before[i] ?? 0)) || programs.some(({ ending }) => ending !== undefined),
      () => `read ${before}, then ${counts()}`,
    );
    for (const program of programs) assert.equal(program.ending, undefined, program.output().slice(-2_000));
  };

  const idle = connect(url).stream("idle", { codec: text });
  await untilProgress();
  for (let i = 0; i < restarts; i++) {
    await node.end("SIGTERM");
    node = await startNode({ data, args: ["--listen", new URL(url).host] });
    assert.equal((await idle.append("a")).offset, i);
    await untilProgress();
  }
  for (const program of programs) {
    assert.equal(await program.end("SIGTERM"), 0, program.output().slice(-2_000));
    for (const protocol of protocols) {
      const numbers = read(program, protocol);
      assert.deepEqual(numbers, [...numbers.keys()]);
    }
  }
});
