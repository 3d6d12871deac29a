/**
 * Tests an example of `examples/`: runs the commands of its README verbatim, then runs its program while leaders are
 * stopped. Both use a cluster of three processes.
 * @module
 */
import assert from "node:assert/strict";
import { type ChildProcessWithoutNullStreams, spawn } from "node:child_process";
import * as fs from "node:fs";
import { after, describe, test } from "node:test";
import { fileURLToPath } from "node:url";
import { present } from "../../../src/base/assert.ts";
import { connect, text } from "../../../src/client/index.ts";
import { check, stepsIn } from "../../support/console-steps.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { type DevCluster, startDev } from "../../support/dev-cluster.ts";
import { needs } from "../../support/skip.ts";
import { needsPrograms } from "../../support/tools.ts";
import { until } from "../../support/until.ts";
import type { Download } from "../../tools/download.ts";

const examples = fileURLToPath(new URL("../../../examples", import.meta.url));
const page = fs.readFileSync(`${examples}/README.md`, "utf8");

export interface Example {
  /** Its chapter in the README. */
  readonly language: string;
  readonly folder: string;
  /** Its dependencies, and the variables that make its package manager take them from there. */
  readonly download: Download;
  readonly variables: Readonly<Record<string, string>>;
  /** Runs its program. */
  readonly program: string;
  /** Runs its worker, if it has one. */
  readonly worker?: string;
  /** Whether it leaves a frozen node within seconds. */
  readonly hasDeadlines?: boolean;
}

/** Compilations take a while. */
const timeout = 300_000;
const stream = "lines";
const linesPerLeader = 50;

export function testExample({ language, folder, download, variables, program, worker, hasDeadlines }: Example): void {
  const signals = [...(hasDeadlines ? ["SIGSTOP"] : []), "SIGKILL", "SIGTERM"];
  const options = { timeout, ...needs(download), ...needsPrograms(...download.recipe.needs) };
  const cwd = `${examples}/${folder}`;
  const data = temporaryFolder();
  let cluster: DevCluster | undefined;
  const urls = () => present(cluster, "it was started").urls;
  const programs: Program[] = [];
  after(async () => {
    for (const { end } of programs) end();
    await cluster?.end("SIGTERM");
  });

  const start = (args: string, nodes: readonly string[], command = program) => {
    const env = { ...process.env, ...variables, TAILRACE_NODES: nodes.join() };
    const started = startProgram(`${command} ${args}`, { cwd, env });
    programs.push(started);
    return started;
  };

  describe(`the example in ${language}`, () => {
    test("has a cluster", options, async () => {
      cluster = await startDev({ nodes: 3, data });
    });

    const steps = stepsIn(page, language);
    test("has its steps", () => assert.ok(steps.length >= 4));
    for (const step of steps) {
      test(step.command, options, () =>
        check(step, step.command, { ...process.env, ...variables, TAILRACE_NODES: urls().join() }, cwd),
      );
    }

    test("a tail ends when its stream is closed", options, async () => {
      await using tailrace = connect(urls());
      const closing = tailrace.stream("closing", { codec: text });
      await closing.append("a");
      const tail = start("tail closing 0", urls());
      await until(() => tail.lines().length > 0);
      await closing.append("b", { close: true });
      await until(() => tail.child.exitCode !== null);
      assert.deepEqual([await tail.ended, tail.lines()], [0, ["0 a", "1 b"]]);
    });

    if (worker !== undefined) {
      test("its worker writes no second answer, ends a half one, and stops with its queue", options, async () => {
        await using tailrace = connect(urls());
        const streamOf = (name: string) => tailrace.stream(name, { codec: text });
        await streamOf("q").appendAll(Array(3).fill({ value: "a b" }), { close: true });
        await streamOf("q/answers/0").append("whole", { close: true });
        await streamOf("q/answers/1").append("half");
        const working = start("q", urls(), worker);
        const names = [0, 1, 2].map((offset) => `q/answers/${offset}`);
        await until(() => working.lines().length >= names.length || working.child.exitCode !== null);
        assert.deepEqual(working.lines(), names);
        assert.equal(await working.ended, 0);
        const seen: string[] = [];
        const onClose = (reason: string) => void seen.push(reason);
        for (const name of names)
          for await (const { value } of streamOf(name).read({ from: 0, onClose })) seen.push(value);
        assert.deepEqual(seen, ["whole", "done", "half", "failed", "A", "B", "done"]);
      });
    }

    test("appends each line once, and tails without a gap, while leaders are stopped", options, async () => {
      let lines = 1;
      await using tailrace = connect(urls());
      await tailrace.stream(stream, { codec: text }).append("line 0");
      const leader = await leaderOf(urls());
      const others = urls().filter((url) => url !== leader);
      const linesMax = lines + (signals.length + 1) * linesPerLeader;
      const tail = start(`tail ${stream} 0 ${linesMax}`, [leader, ...others]);
      // The appender knows only a follower, so it has to take the leader's address from errors.
      const append = start(`append ${stream}`, others.slice(1));
      const send = () => {
        for (let i = 0; i < linesPerLeader; i++, lines++) append.child.stdin.write(`line ${lines}\n`);
      };
      const areRead = () =>
        until(
          () => tail.lines().length === lines,
          () => `appended:\n${append.lines().join("\n")}\nread:\n${tail.lines().join("\n")}`,
        );

      send();
      await areRead();
      for (const signal of signals) {
        const number = urls().indexOf(await leaderOf(urls())) + 1;
        const pid = Number(fs.readFileSync(`${data}/n${number}.pid`, "utf8"));
        send();
        process.kill(pid, signal);
        await areRead().finally(() => signal === "SIGSTOP" && process.kill(pid, "SIGCONT"));
        await until(async () => (await Promise.all(urls().map(isReady))).every((ready) => ready));
      }
      append.child.stdin.end();
      assert.deepEqual([await append.ended, await tail.ended], [0, 0]);
      const offsets = Array.from({ length: linesMax }, (_, offset) => `${offset}`);
      assert.deepEqual(append.lines(), offsets.slice(1));
      assert.deepEqual(
        tail.lines(),
        offsets.map((offset) => `${offset} line ${offset}`),
      );
    });
  });
}

interface Program {
  readonly child: ChildProcessWithoutNullStreams;
  /** Its output so far, errors too. */
  readonly lines: () => string[];
  readonly ended: Promise<number | null>;
  /** Kills it, and all that it has started. */
  readonly end: () => void;
}

function startProgram(command: string, options: { readonly cwd: string; readonly env: NodeJS.ProcessEnv }): Program {
  const child = spawn("bash", ["-c", `exec 2>&1; ${command}`], { ...options, detached: true });
  let output = "";
  child.stdout.setEncoding("utf8").on("data", (text: string) => {
    output += text;
  });
  const ended = new Promise<number | null>((resolve) => child.once("close", resolve));
  return {
    ...{ child, ended },
    lines: () => output.split("\n").slice(0, -1),
    end() {
      if (child.exitCode === null && child.signalCode === null) process.kill(-present(child.pid, "it runs"), "SIGKILL");
    },
  };
}

async function appendByHttp(url = "", body: string, query = ""): Promise<Response> {
  const headers = { "content-type": "text/plain" };
  return await fetch(`${url}/v1/streams/${stream}/records${query}`, { method: "POST", headers, body });
}

/** Finds the leader with an append that always fails: the leader returns a different reason than the followers. */
async function leaderOf(urls: readonly string[]): Promise<string> {
  let leader = "";
  await until(async () => {
    for (const url of urls) {
      const response = await appendByHttp(url, "", "?routing=refuse&expected_offset=1000000").catch(() => undefined);
      const error = (await response?.json()) as { readonly detail: { readonly reason: string } } | undefined;
      if (error?.detail.reason === "REASON_OFFSET_TAKEN") leader = url;
    }
    return leader !== "";
  });
  return leader;
}

async function isReady(url: string): Promise<boolean> {
  const response = await fetch(`${url}/readyz`).catch(() => undefined);
  await response?.arrayBuffer();
  return response?.ok === true;
}
