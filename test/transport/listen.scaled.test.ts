/** Where a node listens, and which hosts its clients may name. */
import assert from "node:assert/strict";
import { spawn, spawnSync } from "node:child_process";
import * as fs from "node:fs";
import * as net from "node:net";
import * as os from "node:os";
import * as path from "node:path";
import { after, describe, test } from "node:test";
import { freePorts } from "../../src/cli/serve/free-ports.ts";
import { envelope, rawRequest } from "../protocols/support/raw-call.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { variantsOf } from "../support/long.ts";
import { cliCommand, startNode } from "../support/node-process.ts";
import { compileForNode, hasDeno, removeCompiled, runtimePrograms } from "../support/runtimes.ts";
import { unless } from "../support/skip.ts";
import { until } from "../support/until.ts";

const folder = temporaryFolder();
compileForNode();
after(removeCompiled);

/** Whether the port accepts connections at that address. */
function isOpen(host: string, port: number): Promise<boolean> {
  return new Promise((resolve) => {
    const socket = net.connect(port, host, () => resolve(true));
    socket.on("connect", () => socket.destroy());
    socket.on("error", () => resolve(false));
  });
}

function serverAt(host: string): Promise<net.Server> {
  return new Promise((resolve, reject) => {
    const server = net.createServer();
    server.once("error", reject);
    server.listen(0, host, () => resolve(server));
  });
}

/**
 * Runs a node where the host name `both` has an address of each family: in a mount namespace with a hosts file of its
 * own.
 */
const hostsFile = path.join(folder, "hosts");
fs.writeFileSync(hostsFile, "127.0.0.1 localhost both\n::1 both\n");
const withHosts = ["unshare", "-m", "sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"', hostsFile];
const [unshare = "", ...namespaceArgs] = withHosts;
const canResolveBoth =
  spawnSync(unshare, [...namespaceArgs, "true"]).status === 0 &&
  Object.values(os.networkInterfaces()).some((found) => found?.some(({ address }) => address === "::1"));

for (const { runtime, program } of variantsOf(runtimePrograms))
  describe(`on ${runtime}`, unless(runtime !== "deno" || hasDeno, "npm did not install Deno"), () => {
    test("the startup message names the addresses of localhost, and RPCs ignore the host header", {
      timeout: 30_000,
    }, async () => {
      const node = await startNode({ data: path.join(folder, runtime), program, args: ["--listen", "localhost:0"] });
      const port = Number(new URL(node.url).port);
      const [, named = ""] = /Ready at http:\/\/localhost:\d+ \(([^)]+)\)/.exec(node.output()) ?? [];
      const addresses = named.split(" and ");
      assert.ok(addresses.includes("127.0.0.1"), node.output());
      for (const address of ["127.0.0.1", "::1"])
        assert.equal(await isOpen(address, port), addresses.includes(address));

      const call = {
        headers: { "content-type": "application/grpc", te: "trailers" },
        body: envelope(Uint8Array.of(10, 1, 97)),
      };
      const hosts = [
        "127.0.0.1:1,127.0.0.1:2",
        "[::1]:1,[::1]:2",
        "%2Ftmp%2Fa.sock",
        "my_service",
        "localhost",
        "x:99999",
      ];
      for (const host of hosts) {
        const headers = { ...call.headers, ":authority": host };
        const answer = await rawRequest(node.url, { ...call, headers, path: "/tailrace.v1.LogService/Read" });
        assert.deepEqual([answer.status, answer.trailers["grpc-status"]], [200, "5"], host);
      }
      assert.equal(await node.end("SIGTERM"), 0, node.output());
    });
  });

const needsNamespace = { ...unless(canResolveBoth, "there is no IPv6, or no mount namespace"), timeout: 60_000 };

test("a host name stands for all its addresses, and the startup message names them", needsNamespace, async () => {
  for (const { runtime, program } of variantsOf(runtimePrograms)) {
    if (runtime === "deno" && !hasDeno) continue;
    const [data, port] = [path.join(folder, `${runtime}-both`), (await freePorts("127.0.0.1", 1))[0] ?? 0];
    const [command = "", ...args] = [...withHosts, ...program, "serve", "--data", data, "--listen", `both:${port}`];
    const child = spawn(command, args, { stdio: ["ignore", "pipe", "inherit"] });
    const output: string[] = [];
    child.stdout.on("data", (chunk: Buffer) => output.push(chunk.toString()));
    const ended = new Promise((resolve) => child.once("exit", resolve));
    await until(() => output.join("").includes("Ready at"));
    const [, named = ""] = /Ready at http:\/\/both:\d+ \(([^)]+)\)/.exec(output.join("")) ?? [];
    assert.deepEqual(named.split(" and ").sort(), ["127.0.0.1", "::1"], runtime);
    assert.deepEqual([await isOpen("127.0.0.1", port), await isOpen("::1", port)], [true, true], runtime);
    child.kill("SIGTERM");
    await ended;
  }
});

test("if the port is in use on one address of a host name, the error names that address", needsNamespace, async () => {
  const other = await serverAt("::1");
  const address = other.address();
  assert.ok(address !== null && typeof address === "object");
  const [command = "", ...args] = [...withHosts, ...cliCommand, "serve", "--data", path.join(folder, "taken")];
  const { status, stderr } = spawnSync(command, [...args, "--listen", `both:${address.port}`], { encoding: "utf8" });
  assert.equal(status, 1);
  assert.match(stderr, /Cannot listen on both:\d+: the port is in use on its address ::1\. Stop the program/);
  other.close();
});
