/** Profiles, bundles and `top` on each runtime, used for both the node and the command. */
import assert from "node:assert/strict";
import * as path from "node:path";
import { after, test } from "node:test";
import { connectTo } from "../../src/cli/common/connection.ts";
import { executableIn } from "../deploy/support/executable.ts";
import { assertNoSecrets, parseCpuProfile, unpackBundle } from "../support/bundle.ts";
import { runCli } from "../support/cli.ts";
import { startNode } from "../support/node-process.ts";
import { compileForNode, hasDeno, removeCompiled, runtimePrograms } from "../support/runtimes.ts";
import { unless } from "../support/skip.ts";
import { Tmux, withTmux } from "../support/tmux.ts";
import { until } from "../support/until.ts";
import { temporaryFolder } from "./support.ts";

const folder = temporaryFolder();
compileForNode();
after(removeCompiled);
const programs = [
  ...runtimePrograms.map((each) => ({ ...each, name: each.runtime })),
  { name: "the executable", runtime: "bun", program: [executableIn(folder)] },
];
/** Record content that looks like a class name, and must not appear in a bundle. */
const secret = "RecordContentThatIsSecret";

test("on Node, a call fails when its node stops answering, unless it waits for a heap summary", {
  timeout: 300_000,
}, async () => {
  const node = await startNode({ data: path.join(folder, "paused") });
  const patient = connectTo(node.url, { silenceMaxMs: 300_000 });
  const program = runtimePrograms.find(({ runtime }) => runtime === "node")?.program;
  try {
    const args = ["debug", "profile", "--for", "60s", "-o", "-"];
    const run = runCli(node.url, args, undefined, program);
    // The count includes the GetDiagnostics call itself.
    await until(async () => /^tailrace_open_calls 2$/m.test((await patient.client.debug.getDiagnostics({})).metrics));
    node.pause();
    const waiting = patient.client.debug.getLogLevel({});
    const { code, stderr } = await run;
    assert.deepEqual([code, /no answer to pings/.test(stderr)], [3, true], stderr);
    await new Promise((resolve) => setTimeout(resolve, 10_000));
    node.resume();
    assert.equal((await waiting).logLevel?.level, "info");
  } finally {
    patient.close();
    await node.end("SIGKILL");
  }
});

for (const { name, runtime, program } of programs) {
  const options = {
    timeout: 300_000,
    ...withTmux(),
    ...unless(runtime !== "deno" || hasDeno, "Deno is not installed"),
  };
  test(`on ${name}: CPU profile, heap summary, SIGHUP and the live view`, options, async () => {
    const node = await startNode({ data: path.join(folder, name), program, args: ["--node-id", "n1"] });
    const { client, close } = connectTo(node.url);
    const terminal = new Tmux(folder, 100, 30);
    try {
      let isLoaded = true;
      const load = until(async () => {
        const records = Array.from({ length: 500 }, () => ({ value: Buffer.from(secret) }));
        await client.log.append({ stream: "load", records });
        // A profile has only samples, so appends must be most of the work.
        for (const record of records.slice(0, 50)) await client.log.append({ stream: "small", records: [record] });
        await (await fetch(`${node.url}/v1/streams/load/records?from=0&format=text`)).text();
        return !isLoaded;
      });
      const profiled = await runCli(node.url, ["debug", "profile", "--for", "2s", "-o", "-"], undefined, program);
      isLoaded = false;
      await load;
      const functions = parseCpuProfile(profiled.stdout.toString()).nodes.map(
        ({ callFrame }) => callFrame.functionName,
      );
      assert.ok(functions.includes("(idle)") && functions.some((each) => /append/i.test(each)), functions.join());

      const file = path.join(folder, `${name}.tar.gz`);
      const args = ["debug", "bundle", "--cpu-profile", "100ms", "--heap", "-o", file];
      const { stdout, stderr } = await runCli(node.url, args, undefined, program);
      assert.match(stdout.toString(), /Nothing is missing/, stdout + stderr);
      const files = unpackBundle(file);
      parseCpuProfile(files.get("nodes/n1/cpu.cpuprofile") ?? "");
      assert.match(files.get("nodes/n1/node.json") ?? "", new RegExp(`"runtime": "${runtime} \\d`));
      for (const type of ["\\(all\\)", "\\(string\\)", "Map"]) {
        assert.match(files.get("nodes/n1/heap.txt") ?? "", new RegExp(`^${type} +[\\d,]+ +[\\d.]+ [kM]B$`, "m"));
      }
      assertNoSecrets(files, { secret });

      process.kill(node.pid, "SIGHUP");
      await until(() => node.output().includes("The log level is info: SIGHUP"));
      terminal.start([...program, "top", "--server", node.url, "--interval", "200ms"], '; echo "exit $?"');
      await terminal.shows(/^n1 .*%/m);
      terminal.run("resize-window", "-x", "170");
      await terminal.shows(/TAILS/);
      terminal.run("send-keys", "q");
      await terminal.shows(/^exit 0/);
    } finally {
      terminal.close();
      close();
      await node.end("SIGKILL");
    }
  });
}
