/** The commands that keep watching: `tailrace tail` and `tailrace streams ls --watch`. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { describe, test } from "node:test";
import type { Policy } from "../../src/access/policy.ts";
import { Credentials, startSecuredNode } from "../protocols/support/secured-node.ts";
import { type CliRun, runCli, startCli } from "../support/cli.ts";
import { cliCommand } from "../support/node-process.ts";
import { payloadOf } from "../support/streams.ts";
import { until } from "../support/until.ts";
import { inTerminal, restartingNode, temporaryFolder, withTerminal } from "./support.ts";

const timeout = 180_000;
const onTerminal = { timeout, ...withTerminal() };
const folder = temporaryFolder();
const node = restartingNode(path.join(folder, "data"), ["--tail-max-streams", "3"]);
const linesOf = (run: CliRun) => run.stdout().split("\n").slice(0, -1);
const untilLines = (run: CliRun, count: number) =>
  until(
    () => linesOf(run).length >= count,
    () => run.stdout() + run.stderr(),
  );

describe("tail", () => {
  test("follows patterns and names, new streams from their first record, and continues when one is deleted", {
    timeout,
  }, async () => {
    for (const stream of ["orders/eu", "audit", "audit2"]) await node.append(stream, "old", "last");
    const run = startCli(node.url(), ["tail", "orders/*", "orders/e*", "audit", "later", "--from", "-1"]);
    await untilLines(run, 2);
    await node.append("orders/us", "1", "2");
    await node.append("later", "1", "2");
    await node.append("other", "1");
    await untilLines(run, 6);
    await node.client().streams.deleteStream({ name: "orders/eu" });
    await node.append("orders/eu", "again 1", "again 2");
    await node.append("audit", "new");
    await untilLines(run, 9);
    run.kill("SIGINT");
    const { code, stderr } = await run.ended;
    assert.deepEqual(linesOf(run).sort(), [
      ...["audit  last", "audit  new", "later  1", "later  2"],
      ...["orders/eu  again 1", "orders/eu  again 2", "orders/eu  last", "orders/us  1", "orders/us  2"],
    ]);
    assert.equal(
      stderr,
      'tailrace: no stream matches "later" yet. Waiting for one.\ntailrace: stream "orders/eu" was deleted\n',
    );
    assert.equal(code, 130);
  });

  test("more streams than one tail allows are followed through restarts, without gaps or duplicates", {
    timeout,
  }, async () => {
    const counts = new Map<string, number>();
    const appendToEach = async (streams: number) => {
      for (let at = 0; at < streams; at++) {
        const count = counts.get(`many/${at}`) ?? 0;
        await node.append(`many/${at}`, `${count}`);
        counts.set(`many/${at}`, count + 1);
      }
    };
    await appendToEach(10);
    const run = startCli(node.url(), ["tail", "many/*", "--json", "--count", "62"]);
    await untilLines(run, 10);
    for (const [signal, streams] of [
      ["SIGTERM", 12],
      ["SIGKILL", 14],
    ] as const) {
      await appendToEach(streams);
      await node.end(signal);
      await node.start();
      await appendToEach(streams);
    }
    assert.equal((await run.ended).code, 0);
    const records = linesOf(run).map((line) => JSON.parse(line));
    for (const [name, count] of counts) {
      const values = records.filter(({ stream }) => stream === name).map(({ value }) => Number(value));
      assert.deepEqual(values, [...Array(count).keys()], name);
    }
    assert.match(run.stderr(), /Connecting again/);
  });

  test("it reports records that were trimmed before it read them, and continues", { timeout }, async () => {
    await node.append("trimmed", "0");
    const run = startCli(node.url(), ["tail", "trimmed", "--count", "2"]);
    await untilLines(run, 1);
    run.kill("SIGSTOP");
    await node.end("SIGKILL");
    await node.start();
    await node.append("trimmed", "1", "2");
    await node.client().streams.trimStream({ name: "trimmed", logStart: 2n });
    run.kill("SIGCONT");
    assert.match((await run.ended).stderr, /"trimmed" was trimmed before its records below offset 2 were read/);
    assert.deepEqual(linesOf(run), ["trimmed  0", "trimmed  2"]);
  });

  test("values can't control the terminal or forge lines, and NO_COLOR turns colours off", onTerminal, async () => {
    await node.append("hostile", "\u001b[2Ja\u009b\rb\tc\naudit  forged\r", Uint8Array.of(0x9b));
    const shown = async (environment: NodeJS.ProcessEnv, ...flags: string[]) => {
      const run = inTerminal(
        [...cliCommand, "tail", "hostile", "-n", "2", "--server", node.url(), ...flags],
        environment,
      );
      await run.ended;
      return run.screen();
    };
    const plain = "hostile  \\x1b[2Ja\\x9b\\x0db\tc\r\nhostile  audit  forged\r\nhostile  \ufffd\r\n";
    assert.equal(await shown({ NO_COLOR: "1" }), plain);
    assert.equal(await shown({ NO_COLOR: "" }), plain.replaceAll("hostile", "\u001b[32mhostile\u001b[0m"));
    assert.ok((await shown({}, "--json")).includes('"value":"\\u001b[2Ja\\u009b\\rb'));
  });

  test("it skips a stream while it lacks read permission, and exits when the caller is blocked", {
    timeout,
  }, async () => {
    const known = await Credentials.create(folder);
    const reading = (...streams: string[]): Policy => ({
      roles: new Map(),
      rules: [{ subject: "cert:ana", allow: ["read"], streams }],
    });
    const secured = await startSecuredNode(known, reading("a", "b"));
    const append = async (name: string, value: string) =>
      (await secured.streams.getForAppend(name)).append(payloadOf(value), {});
    const { ca, cert, key } = (await known.certificate("ana")).tls;
    const flags = Object.entries({ ca, cert, key }).map(([name, pem]) => {
      fs.writeFileSync(path.join(folder, `ana-${name}`), String(pem));
      return `--${name}=${path.join(folder, `ana-${name}`)}`;
    });
    for (const name of ["a", "b", "secret"]) await append(name, "1");
    const run = startCli(secured.url, ["tail", "*", ...flags]);
    await untilLines(run, 2);
    secured.permissions.use(reading("a"));
    await until(() => run.stderr().includes('"b" is no longer followed'), run.stderr);
    for (const name of ["b", "a"]) await append(name, "2");
    await untilLines(run, 3);
    secured.permissions.use(reading("a", "b"));
    await untilLines(run, 4);
    secured.permissions.use({ ...reading("a", "b"), blocked: ["cert:ana"] });
    const { code, stderr } = await run.ended;
    await secured.close();
    assert.deepEqual([code, linesOf(run).slice(2)], [1, ["a  2", "b  2"]]);
    assert.match(stderr, /blocks "cert:ana"/);
  });

  test("an invalid pattern and an unreachable node are errors", { timeout }, async () => {
    const wrong = await runCli(node.url(), ["tail", "a*b"]);
    assert.deepEqual([wrong.code, /has a \* before its end/.test(wrong.stderr)], [2, true]);
    await node.end("SIGKILL");
    const away = await runCli(node.url(), ["tail", "*"]);
    await node.start();
    assert.equal(away.code, 3);
  });
});

describe("streams ls --watch", () => {
  const command = (prefix: string) => ["streams", "ls", "--watch", "--interval", "200ms", "--prefix", prefix];

  test("prints rates as JSON, also after a restart of the node", { timeout }, async () => {
    await node.append("rated", "before");
    const run = startCli(node.url(), [...command("rated"), "--json"]);
    await untilLines(run, 1);
    await node.end("SIGKILL");
    await until(() => run.stderr().includes("Connecting again"));
    await node.start();
    await until(() => run.stderr().includes("connected again"));
    await node.append("rated", ...Array<string>(100).fill("x"));
    await until(() => /"records":101.*\n.*"recordsPerS":0,"bytesPerS":0/.test(run.stdout()));
    run.kill("SIGTERM");
    await run.ended;
    const samples = linesOf(run).map((line) => JSON.parse(line));
    const at = samples.findIndex(({ records }) => records === 101);
    const [before, grown] = [samples[at - 1], samples[at]];
    const seconds = (Date.parse(grown.time) - Date.parse(before.time)) / 1000;
    assert.equal(samples[0].recordsPerS, null);
    assert.ok(Math.abs(Math.log2((grown.recordsPerS * seconds) / 100)) < 1, `${grown.recordsPerS} in ${seconds} s`);
    assert.equal(Math.round((100 * grown.bytesPerS) / grown.recordsPerS), grown.storedBytes - before.storedBytes);
  });

  test("prints lines into a pipe", { timeout }, async () => {
    await node.append("piped", "a");
    const run = startCli(node.url(), command("piped"));
    await untilLines(run, 3);
    run.kill("SIGTERM");
    const [head = "", first = "", second = ""] = linesOf(run);
    assert.match(head, /^TIME +RECORDS\/S +BYTES\/S +RECORDS +STORED +LAST APPEND +NAME$/);
    assert.match(first, /^\S+Z +- +- +1 .* piped$/);
    assert.match(second, /^\S+Z +0 +0 B +1 .* piped$/);
  });

  test("redraws a terminal, with the busiest streams if not all fit", onTerminal, async () => {
    for (let at = 10; at < 35; at++) await node.client().streams.createStream({ name: `drawn/${at}` });
    const run = inTerminal([...cliCommand, ...command("drawn/"), "--server", node.url()]);
    await until(() => run.screen().includes("and 5 more"), run.screen);
    assert.ok(!run.screen().includes("drawn/34"));
    await node.append("drawn/34", "a");
    await until(() => run.screen().includes("drawn/34"), run.screen);
    run.type("\u0003");
    await run.ended;
    assert.equal(run.screen().split("\u001b[H")[1]?.split("\n").length, 24);
  });
});
