/**
 * Usage approaches a limit by about 1 % a minute. Only that limit's alert may fire, and it must fire before the first
 * rejection.
 */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as net from "node:net";
import * as path from "node:path";
import { afterEach, test } from "node:test";
import { SmallVolume } from "../durability/support/small-volume.ts";
import type { ClusterNode, NodeOptions } from "../support/cluster-node.ts";
import { Metrics } from "../support/metrics.ts";
import { cliCommand } from "../support/node-process.ts";
import { unless } from "../support/skip.ts";
import { until } from "../support/until.ts";
import { needsMounts, withControlGroups } from "./support/control-groups.ts";
import { append, ledByFirst, Scenes } from "./support/scene.ts";

const scenes = new Scenes();
const { options } = scenes;
const volumeBytes = 100 << 20;
const small = SmallVolume.mount(volumeBytes);
const stepsMax = 400;
const sockets: net.Socket[] = [];

afterEach(() => {
  for (const socket of sockets.splice(0)) socket.destroy();
});

/**
 * @param limited Options of the node `a`.
 * @param begin Returns a function that adds one minute's usage, and resolves with false at the first rejection.
 */
async function approach(
  alert: string,
  limited: Partial<NodeOptions>,
  begin: (node: ClusterNode) => Promise<() => Promise<boolean>>,
): Promise<void> {
  let rejectedMinute = 0;
  const alerts = await scenes.cluster(
    async (nodes, recording) => {
      await ledByFirst(nodes);
      await recording.hold(10);
      const step = await begin(nodes[0]);
      while (await step()) {
        await recording.hold(1);
        assert.ok(recording.minute < stepsMax, "the limit is never reached");
      }
      rejectedMinute = recording.minute;
    },
    (id) => (id === "a" ? limited : {}),
  );
  assert.deepEqual([...alerts.keys()], [`${alert} a`]);
  const firedMinute = alerts.get(`${alert} a`) ?? 0;
  console.log(`${alert} fired in minute ${firedMinute}, the first rejection came in minute ${rejectedMinute}`);
  assert.ok(firedMinute >= 10 && firedMinute < rejectedMinute);
}

test("C123: the alert comes before the disk is down to its reserve", options, async () => {
  assert.ok(small instanceof SmallVolume);
  await approach("TailraceDiskAlmostFull", { data: path.join(small.folder, "data") }, async (node) => {
    const available = async () => (await Metrics.of(node.url)).get("tailrace_disk_available_bytes");
    const fill = async (bytes: number) => {
      const before = await available();
      fs.appendFileSync(path.join(small.folder, "other"), new Uint8Array(Math.min(bytes, before + 4096)));
      await until(async () => (await available()) <= Math.max(before - bytes / 2, 0));
    };
    await fill((await available()) - volumeBytes / 4);
    return async () => {
      await fill(volumeBytes / 100);
      // Check the metric: clients wouldn't notice for a long time, because the node transfers its leadership away.
      if ((await Metrics.of(node.url)).get("tailrace_disk_full") === 1) return false;
      await append(node);
      return true;
    };
  });
});

test("C123: the alert comes before the file descriptors run out", options, async () => {
  const program = ["sh", "-c", 'ulimit -n 400 && exec "$@"', "sh", ...cliCommand];
  await approach("TailraceOpenFilesLimitClose", { program }, async (node) => {
    assert.ok(await connect(node, 200));
    return () => connect(node, 4);
  });
});

test("C123: the alert comes before client_connections_max", options, async () => {
  await approach("TailraceConnectionLimitClose", { args: ["--client-connections-max", "200"] }, async (node) => {
    assert.ok(await connect(node, 140));
    return () => connect(node, 2);
  });
});

const limits = fs.existsSync("/proc/self/limits") ? fs.readFileSync("/proc/self/limits", "utf8") : "";
const hasFiles = unless(Number(/Max open files +(\d+)/.exec(limits)?.[1]) >= 15_000, "too few files may be open");

test("C123: the alert comes before connections_max", { ...options, ...hasFiles }, async () => {
  await approach("TailraceConnectionLimitClose", { args: ["--client-connections-max", "none"] }, async (node) => {
    for (let i = 0; i < 75; i++) assert.ok(await connect(node, 100));
    return () => connect(node, 100);
  });
});

test("C123: the alert comes before the memory limit", { ...options, ...needsMounts }, async () => {
  const groups = scenes.folder();
  await approach("TailraceMemoryLimitClose", { program: withControlGroups(groups) }, async (node) => {
    const resident = async () => (await Metrics.of(node.url)).get("process_resident_memory_bytes");
    const limit = (await resident()) + (80 << 20);
    fs.writeFileSync(path.join(groups, "memory.max"), `${limit}\n`);
    const body = new Uint8Array(1 << 20).fill(120);
    const head = `POST /v1/streams/s/records HTTP/1.1\r\nhost: localhost\r\ncontent-type: text/plain\r\ncontent-length: ${body.length + 1}\r\n\r\n`;
    // Uploads that lack their last byte use up memory. Above the limit, the kernel would kill the node.
    return async () => {
      const socket = open(node);
      socket.write(head);
      await new Promise((resolve) => socket.write(body, resolve));
      return (await resident()) < limit;
    };
  });
});

/** Opens connections and leaves them open. Resolves with whether the node serves all of them. */
async function connect(node: ClusterNode, count: number): Promise<boolean> {
  const served = () =>
    new Promise<boolean>((resolve) => {
      const socket = open(node);
      // Without a descriptor, a node leaves the connection in the kernel's queue.
      const timer = setTimeout(resolve, 15_000, false);
      const end = (isServed: boolean) => {
        clearTimeout(timer);
        resolve(isServed);
      };
      socket.on("data", (bytes) => end(`${bytes}`.startsWith("HTTP/1.1 200"))).once("close", () => end(false));
      socket.write("GET /version HTTP/1.1\r\nhost: localhost\r\n\r\n");
    });
  return (await Promise.all(Array.from({ length: count }, served))).every(Boolean);
}

function open({ url }: ClusterNode): net.Socket {
  const socket = net.connect(Number(new URL(url).port), "127.0.0.1").on("error", () => {});
  sockets.push(socket);
  return socket;
}
