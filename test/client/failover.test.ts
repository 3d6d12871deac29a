/**
 * When a client probes, copies and fails its calls. In `failover.txt`, commands are above `----`, and the requests and
 * outcomes below, with their times in seconds. `REWRITE=1 npx bun test ./test/client/failover.test.ts` rewrites the
 * expected output. Review the diff.
 *
 *     nodes NAME... [balanced] [listed] [pings]   the client's addresses. With `balanced`, its only address is a load
 *                                  balancer. With `listed`, it discovers the nodes. With `pings`, it doesn't use `fetch`
 *     freeze NAME..., cut NAME..., unlist NAME
 *     slow NAME S, slow-probes NAME S, slow-token S     delay the responses, or the next token
 *     trickle NAME S               the response to the next read or append pauses four times, and tails before their first frame
 *     dead NAME COUNT              that many connections have died silently
 *     reset NAME                   breaks the open requests
 *     reject-probes NAME, reject-calls NAME, break-probes NAME     a proxy answers 503, or breaks the connection
 *     quiet, write                 the stream's writer pauses or resumes. A tail that begins in a pause isn't live
 *     stall S                      freezes the client's process
 *     wait S
 *     CALL [COUNT]                 begins one of `calls` below
 */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import { test } from "node:test";
import type { NodeClient } from "../../src/client/common/client.ts";
import { pause } from "../../src/client/common/retry.ts";
import { connect } from "../../src/client/index.ts";
import { createFetchTransport } from "../../src/client/transport/fetch-transport.ts";
import { FakeNode, fakeGlobals, Network, nowMs, pass, stall } from "./support/scripted-network.ts";

const stream = "s";
const producer = { id: new Uint8Array(16) };
type Options = { signal: AbortSignal };
const calls: Record<string, (client: NodeClient, options: Options) => Promise<unknown>> = {
  append: ({ log }, options) => log.append({ stream, producer }, options),
  upload: ({ log }, options) => log.append({ stream, producer, batch: new Uint8Array(360_000) }, options),
  "append-without-producer": ({ log }, options) => log.append({ stream }, options),
  read: ({ log }, options) => log.read({ stream }, options),
  "long-read": ({ log }, options) => log.read({ stream, waitMs: 18_000 }, options),
  "list-cursors": ({ consumers }, options) => consumers.listCursors({ stream }, options),
  receive: ({ consumers }, options) => consumers.receiveRecords({ stream, waitMs: 10_000 }, options),
  "keep-alive": ({ streams }, options) => streams.keepAlive({ name: stream }, { ...options, timeoutMs: 900 }),
  async tail({ log }, options) {
    for await (const _ of log.tail({ streams: [{ stream }] }, options));
  },
  async "first-frame"({ log }, options) {
    for (;;) {
      const frames = log.tail({ streams: [{ stream }] }, options)[Symbol.asyncIterator]();
      if (await frames.next().catch(() => options.signal.aborted)) return frames.return?.();
    }
  },
};

const file = new URL("failover.txt", import.meta.url);
const scripts = fs.readFileSync(file, "utf8").split(/^(?=== )/m);
for (const [number, script] of scripts.entries()) {
  const [commands = "", expected = ""] = script.split(/^----\n/m);
  const [title = "", ...lines] = commands.trimEnd().split("\n");
  test(title.slice(3), async () => {
    const output = await run(lines, `script${number}`);
    if (!process.env["REWRITE"]) return assert.equal(output, expected.trimEnd());
    scripts[number] = `${commands}----\n${output}\n\n`;
    fs.writeFileSync(file, `${scripts.join("").trimEnd()}\n`);
  });
}

async function run([first = "", ...lines]: string[], domain: string): Promise<string> {
  const output: [line: string, count: number][] = [];
  const beginMs = nowMs();
  const log = (text: string) => {
    const line = `${((nowMs() - beginMs) / 1_000).toFixed(2).padStart(5)} ${text.replaceAll(`.${domain}`, "")}`;
    const same = output.find(([other]) => other === line);
    if (same) same[1] += 1;
    else output.push([line, 1]);
  };
  const network = new Network(domain, log);
  using _ = fakeGlobals(network);
  const words = first.split(" ");
  const names = words.filter((word) => word.length === 1);
  for (const name of names) network.nodes.set(name, new FakeNode());
  network.balanced.push(...names);
  const urls = (words.includes("balanced") ? ["balancer"] : names).map((name) => network.urlOf(name));
  let tokenMs = 0;
  const client = connect(urls, {
    token: async () => (tokenMs > 0 ? await pause(tokenMs).then(() => "token") : "token"),
    ...(!words.includes("listed") && {
      picker: "configured",
      async *resolver() {
        yield [];
      },
    }),
    ...(words.includes("pings") && {
      token: undefined,
      transport: (baseUrl: string) => createFetchTransport({ baseUrl, post: (...request) => network.post(...request) }),
    }),
  });
  const ended = new AbortController();
  for (const line of lines) {
    const [command = "", ...args] = line.split(" ");
    const nodes = args.flatMap((name) => network.nodes.get(name) ?? []);
    const number = Number(args.at(-1) ?? 1);
    const ms = number * 1_000;
    const change = {
      freeze: { fault: "frozen" },
      cut: { fault: "cut" },
      unlist: { isListed: false },
      slow: { callMs: ms },
      "slow-probes": { probeMs: ms },
      "reject-probes": { rejects: "probes" },
      "reject-calls": { rejects: "calls" },
      "break-probes": { breaksProbes: true },
      trickle: { partMs: ms },
      dead: { deadConnections: number },
    }[command];
    if (change) for (const node of nodes) Object.assign(node, change);
    else if (command === "reset") for (const reset of nodes[0]?.resets ?? []) reset();
    else if (command === "slow-token") tokenMs = ms;
    else if (command === "quiet" || command === "write") network.isWriting = command === "write";
    else if (command === "stall") stall(ms);
    else if (command === "wait") await pass(ms);
    else {
      for (let count = 0; count < number; count++) {
        (calls[command] ?? assert.fail(`"${line}" is not a command`))(client.services, ended).then(
          () => log(`${command} succeeds`),
          (error) => log(`${command} fails: ${error.rawMessage ?? error.message}`),
        );
      }
      await pass(0);
    }
  }
  const text = [
    ...output.map(([line, count]) => (count > 1 ? `${line} (${count})` : line)),
    `${network.probes} probes`,
  ];
  ended.abort();
  await client.close();
  await pass(0);
  return text.join("\n");
}
