/** The image as a container: its user, environment and command, with a read-only root, as process 1. */
import assert from "node:assert/strict";
import { spawn, spawnSync } from "node:child_process";
import * as fs from "node:fs";
import * as net from "node:net";
import * as path from "node:path";
import { afterEach, before, describe, test } from "node:test";
import { SmallVolume } from "../durability/support/small-volume.ts";
import { runCli } from "../support/cli.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import type { ServerProcess } from "../support/node-process.ts";
import { unless } from "../support/skip.ts";
import { until } from "../support/until.ts";
import { executableIn } from "./support/executable.ts";
import { hasNamespaces, Image, initOf, readyUrl } from "./support/image.ts";
import { append, checkStops, lastLine, read } from "./support/process-one.ts";

const timeout = 120_000;
const folder = temporaryFolder();
const smallVolume = SmallVolume.mount(32 << 20);
const hasStrace = spawnSync("strace", ["-qq", "-o", "/dev/null", "true"]).status === 0;
const canRun = hasNamespaces && fs.existsSync("/etc/ssl/certs/ca-certificates.crt");

describe("a container of the image", unless(canRun, "containers need Linux, root and Debian's ca-certificates"), () => {
  let executable: string;
  let image: Image;
  const newVolume = (name: string) => image.initializeVolume(path.join(folder, name));
  const stop = async (container: ServerProcess) => {
    process.kill(initOf(container), "SIGTERM");
    assert.equal(await container.ended, 0, container.output());
  };
  before(() => {
    executable = executableIn(folder);
    image = new Image(path.join(folder, "root"), executable);
  });
  afterEach(() => image.killContainers());

  test("serves on port 8400 as user 1000, without capabilities and with a read-only root", { timeout }, async () => {
    const volume = newVolume("default");
    const container = image.run({ volume, isIsolated: true });
    await readyUrl(container);
    const pid = initOf(container);
    const status = fs.readFileSync(`/proc/${pid}/status`, "utf8");
    for (const line of [/^Name:\ttailrace$/m, /^Uid:(\t1000){4}$/m, /^Gid:(\t1000){4}$/m, /^CapEff:\t0+$/m]) {
      assert.match(status, line);
    }
    assert.throws(() => fs.writeFileSync(`/proc/${pid}/root/file`, ""), { code: "EROFS" });
    const client = ["nsenter", `--net=/proc/${pid}/ns/net`, executable];
    await runCli("http://127.0.0.1:8400", ["append", "s"], Buffer.from("one\n"), client);
    assert.equal((await runCli("http://127.0.0.1:8400", ["read", "s"], undefined, client)).stdout.toString(), "one\n");
    await stop(container);
    assert.equal(fs.statSync(path.join(volume, "id")).uid, 1000);
    assert.doesNotMatch(container.output(), /threads/);
  });

  test("has sh, flock and CA certificates, and doctor finds no problem there", { timeout }, async () => {
    const script = "command -v flock && test -s /etc/ssl/certs/ca-certificates.crt && exec tailrace doctor";
    const volume = newVolume("doctor");
    const container = image.run({ volume, command: ["sh", "-c", script] });
    await container.ended;
    assert.match(container.output(), /^ok +user +The checks ran as user 1000/m);
    // Ignore the file-system check, because this machine's temporary folder may be in memory.
    assert.doesNotMatch(container.output(), /^problem +(?!file-system)\S/m);
    assert.deepEqual(fs.readdirSync(volume), []);
  });

  test("C112: SIGTERM under load stops the node cleanly, and a second signal stops it at once", {
    timeout,
  }, async () => {
    const volume = newVolume("stops");
    await checkStops(() => image.run({ volume }));
  });

  for (const args of [
    ["streams", "ls"],
    ["backup", "/data/backup"],
  ]) {
    test(`C112: SIGTERM ends "${args.join(" ")}" as process 1, too`, { timeout }, async () => {
      const sockets: net.Socket[] = [];
      const silent = net.createServer((socket) => sockets.push(socket.on("error", () => {})));
      await new Promise<void>((resolve) => silent.listen(0, "127.0.0.1", resolve));
      const server = `http://127.0.0.1:${(silent.address() as net.AddressInfo).port}`;
      const container = image.run({ volume: newVolume("client"), command: ["tailrace", ...args, "--server", server] });
      try {
        await container.until("it connected", () => sockets[0]);
        process.kill(initOf(container), "SIGTERM");
        assert.equal(await container.ended, 143, container.output());
      } finally {
        for (const socket of sockets) socket.destroy();
        silent.close();
      }
    });
  }

  test("C114: with a full disk the node stays live and ready, says so, and serves reads", {
    timeout,
    ...unless(typeof smallVolume !== "string", `no small volume can be mounted: ${smallVolume}`),
  }, async () => {
    assert.ok(typeof smallVolume !== "string");
    const volume = image.initializeVolume(smallVolume.folder);
    let container = image.run({ volume });
    let url = await readyUrl(container);
    const page = (name: string) => fetch(`${url}/${name}`);
    const metrics = async () => {
      const text = await (await page("metrics")).text();
      const value = (name: string) => Number(new RegExp(`^tailrace_disk_${name} (.*)`, "m").exec(text)?.[1]);
      // The threshold is that of the alert TailraceDiskAlmostFull.
      return { isAlmostFull: 1 - value("available_bytes") / value("size_bytes") > 0.85, isFull: value("full") === 1 };
    };
    assert.equal(await append(url, "first"), 200);
    assert.deepEqual(await metrics(), { isAlmostFull: false, isFull: false });

    const { bavail, bsize } = fs.statfsSync(volume);
    // Half of the remaining space is kept for the journal.
    fs.writeFileSync(path.join(volume, "filler"), Buffer.alloc(bavail * bsize - (6 << 20), 1));
    await until(async () => (await metrics()).isAlmostFull);
    assert.deepEqual([await append(url, "second"), (await metrics()).isFull], [200, false]);

    smallVolume.fill();
    const checkFull = async () => {
      await until(async () => (await metrics()).isFull);
      assert.notEqual(await append(url, "rejected"), 200);
      const ready = await page("readyz");
      assert.deepEqual([(await page("healthz")).status, ready.status], [200, 200]);
      assert.match(await ready.text(), /^\{"ready":true,"degraded":"it accepts no appends: .*free_space_reserve/);
      assert.equal(await read(url), "first\nsecond\n");
    };
    await checkFull();
    // A restart for an unrelated reason must not cause a crash loop while the disk is full.
    await stop(container);
    container = image.run({ volume });
    url = await readyUrl(container);
    await checkFull();

    smallVolume.empty();
    await until(async () => (await append(url, "third")) === 200);
    assert.deepEqual(await (await page("readyz")).json(), { ready: true });
    await stop(container);
  });

  test("C116: a failed sync ends the container with 1, and the last line says why", {
    timeout,
    ...unless(hasStrace, "strace can't attach here, and nothing else makes a disk fail"),
  }, async () => {
    const container = image.run({ volume: newVolume("failing") });
    const url = await readyUrl(container);
    const inject = ["-e", "trace=fdatasync", "-e", "inject=fdatasync:error=EIO"];
    const strace = spawn("strace", ["-f", "-qq", "-o", "/dev/null", "-p", String(initOf(container)), ...inject]);
    try {
      await until(async () => (await append(url, "record")) !== 200);
      assert.equal(await container.ended, 1);
      assert.match(lastLine(container), /"level":60.*The node is stopping: the node's disk reported an error \(EIO\)/);
    } finally {
      strace.kill();
    }
  });

  test("C116: a node that runs out of memory doesn't exit with 0, says why, and recovers at the next start", {
    timeout: 2 * timeout,
  }, async () => {
    const volume = newVolume("memory");
    // By default, the allocator maps more memory in advance than this load may ever need.
    const command = ["sh", "-c", "MIMALLOC_ARENA_RESERVE=32MiB exec tailrace serve"];
    const container = image.run({ volume, command });
    const url = await readyUrl(container);
    assert.equal(await append(url, "first"), 200);
    container.mayCrash = true;
    // The process gets no more memory from now on.
    const limit = ["--reuid=1000", "--regid=1000", "--clear-groups", "prlimit", `--pid=${initOf(container)}`];
    assert.equal(spawnSync("setpriv", [...limit, "--data=1000000", "--core=0"]).status, 0);
    const large = "x".repeat(1_000_000);
    while (container.ending === undefined)
      await Promise.race([container.ended, Promise.all(Array.from({ length: 64 }, () => append(url, large)))]);
    assert.notEqual(container.ending, 0);
    // If an allocation of the runtime itself fails first, the runtime aborts with its own report.
    if (container.ending === 1)
      assert.match(lastLine(container), /"level":60.*"msg":"The node is stopping: it is out of memory/);
    const next = image.run({ volume });
    assert.ok((await read(await readyUrl(next))).startsWith("first\n"));
    assert.match(next.output(), /Recovered the data folder after an unclean stop/);
    await stop(next);
  });
});
