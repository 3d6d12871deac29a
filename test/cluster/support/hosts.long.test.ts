/** Tests the simulated hosts that the cluster tests run on: they reach each other until a link is cut. */
import assert from "node:assert/strict";
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { describe, test } from "node:test";
import { unless } from "../../support/skip.ts";
import { between, client, type Host } from "./host.ts";
import { makeHosts, whyNoCuts, whyNoSlowLinks } from "./hosts.ts";

const timeout = 30_000;
const cuts = { ...unless(whyNoCuts === undefined, whyNoCuts ?? ""), timeout };
const slowLinks = { ...unless(whyNoSlowLinks === undefined, whyNoSlowLinks ?? ""), timeout };
const port = 9000;
/** Timeout of a request over a cut link. */
const silenceMs = 700;

const program = `
  const asking = async (url) => (await fetch(url, { signal: AbortSignal.timeout(${silenceMs}) })).text();
  require("node:http").createServer((request, response) => {
    const to = new URL(request.url, "http://here").searchParams.get("to");
    if (to === null) response.end("here");
    else asking(to).then((said) => response.end(said), (error) => response.end(error.name));
  }).listen(${port}, "::", () => console.log("listens"));`;

/** A server on a host that responds to requests, and calls other hosts on demand. */
class Asker {
  readonly host: Host;
  readonly #child: ChildProcess;

  private constructor(host: Host) {
    this.host = host;
    const [command = "", ...args] = [...host.wrapper, process.execPath, "-e", program];
    this.#child = spawn(command, args, { stdio: ["ignore", "pipe", "inherit"] });
  }

  static async start(host: Host): Promise<Asker> {
    const asker = new Asker(host);
    const { stdout } = asker.#child;
    assert.ok(stdout);
    await once(stdout, "data");
    return asker;
  }

  get url(): string {
    return `http://${this.host.ipv4}:${port}`;
  }

  get urlOverIpv6(): string {
    return `http://[${this.host.ipv6}]:${port}`;
  }

  /** The response of another host, or "TimeoutError". */
  async ask(url: string): Promise<string> {
    return await ask(`${this.url}?to=${encodeURIComponent(url)}`);
  }

  end(): void {
    this.#child.kill("SIGKILL");
  }
}

async function ask(url: string): Promise<string> {
  try {
    return await (await fetch(url, { signal: AbortSignal.timeout(2 * silenceMs) })).text();
  } catch (error) {
    return error instanceof Error ? error.name : String(error);
  }
}

describe("hosts", () => {
  for (const switched of [false, true]) {
    test(
      `on a ${switched ? "switch in user space" : "bridge"} reach each other until a link is cut in that direction`,
      switched ? slowLinks : cuts,
      async () => {
        const hosts = await makeHosts({ switched });
        const [a, b] = [await Asker.start(await hosts.add("a")), await Asker.start(await hosts.add("b"))];
        const all = async () => [await a.ask(b.url), await b.ask(a.url), await a.ask(b.urlOverIpv6), await ask(b.url)];
        try {
          assert.deepEqual(await all(), ["here", "here", "here", "here"]);
          await hosts.cut(between(["a"], ["b"]));
          assert.deepEqual(await all(), ["TimeoutError", "TimeoutError", "TimeoutError", "here"]);
          await hosts.heal([{ from: "a", to: "b" }]);
          assert.equal(await a.ask(b.url), "TimeoutError", "responses are still dropped");
          await hosts.heal([{ from: "b", to: "a" }]);
          await hosts.cut([{ from: client, to: "b" }]);
          assert.deepEqual([await a.ask(b.url), await ask(b.url)], ["here", "TimeoutError"]);
          await hosts.heal(between([client], ["b"]));
          assert.equal(await ask(b.url), "here");
        } finally {
          for (const asker of [a, b]) asker.end();
          await hosts.close();
        }
      },
    );
  }

  test("on a switch in user space have links with the configured delay", slowLinks, async () => {
    const hosts = await makeHosts({ switched: true });
    const a = await Asker.start(await hosts.add("a"));
    const timeMs = async () => {
      const begin = performance.now();
      assert.equal(await ask(a.url), "here");
      return performance.now() - begin;
    };
    try {
      await timeMs();
      const delayMs = 100;
      await hosts.setNetwork({ delayMs, jitterMs: 0, loss: 0 });
      const slow = await timeMs();
      assert.ok(slow >= 2 * delayMs - 2, `the round trip took ${slow} ms`);
      await hosts.setNetwork({ delayMs: 0, jitterMs: 0, loss: 1 });
      assert.equal(await ask(a.url), "TimeoutError");
    } finally {
      a.end();
      await hosts.close();
    }
  });
});
