/**
 * The alert matrix: each fault is injected into real nodes, and fires only its own alert. `limits.long.test.ts` covers the
 * alerts for limits.
 */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import * as fs from "node:fs";
import * as net from "node:net";
import * as path from "node:path";
import { describe, test } from "node:test";
import { parsePolicy } from "../../src/access/policy.ts";
import { withClient } from "../../src/cli/common/connection.ts";
import { flipByte } from "../cluster/support/spoil.ts";
import { SmallVolume } from "../durability/support/small-volume.ts";
import { audience, Credentials, issuer, storePolicy } from "../protocols/support/secured-node.ts";
import { TestAuthority } from "../support/certificates.ts";
import { runCli } from "../support/cli.ts";
import type { ClusterNode } from "../support/cluster-node.ts";
import { ServerProcess } from "../support/node-process.ts";
import { pushArgs } from "../support/push-node.ts";
import { startPushReceiver } from "../support/push-receiver.ts";
import { unless } from "../support/skip.ts";
import { until } from "../support/until.ts";
import { withCluster } from "../support/with-cluster.ts";
import { metricsOf, Recording } from "./support/recording.ts";
import { append, despiteElections, ledByFirst, Scenes, stream, untilAll, untilLed } from "./support/scene.ts";

const scenes = new Scenes();
const { options } = scenes;
const small = SmallVolume.mount(64 << 20);
const dayMs = 86_400_000;
/** Large enough that a batch is written directly to a segment. */
const largeBytes = 400_000;

function assertFired(alerts: Map<string, number>, ...expected: string[]): void {
  assert.deepEqual([...alerts.keys()], expected);
}

describe("no alert fires", () => {
  test("in a default cluster: at its start, idle, under load and in a rolling restart", options, async () => {
    await withCluster({ nodes: 3, start: 0, folder: scenes.folder() }, async (cluster) => {
      const { nodes } = cluster;
      const recording = new Recording(nodes);
      for (const node of nodes) node.start();
      await untilAll([cluster.node("a")], /^tailrace_/m);
      await recording.scrape();
      await cluster.ready();
      await untilLed(nodes);
      await recording.hold();
      await recording.hold(undefined, async () => {
        const name = `s${recording.minute}`;
        await despiteElections(() =>
          withClient(cluster.node("b").url, ({ streams }) => streams.createStream({ name })),
        );
        await appendMany(cluster.node("a"), 50);
        await untilLed(nodes);
      });
      for (const node of nodes) {
        // A new stream survives a stop only once its other replicas are voters.
        await untilAll(nodes, /^tailrace_groups\{role="observer"\} 0/m);
        await until(async () => (await runCli(node.url, ["cluster", "status"])).code === 0);
        await node.end("SIGTERM");
        await untilLed(nodes.filter((other) => other !== node));
        await recording.hold(2);
        await node.restart();
        await untilLed(nodes);
        await recording.hold(2);
      }
      await recording.hold();
      assertFired(recording.alerts());
    });
  });
});

describe("one alert fires when", () => {
  test("the leader is killed", options, async () => {
    const alerts = await scenes.cluster(async (nodes, recording) => {
      const [a, b, c] = nodes;
      await ledByFirst(nodes);
      await recording.hold(5);
      await a.end("SIGKILL");
      await recording.scrape();
      await untilAll([b, c], /^tailrace_node_state\{node="a",state="dead"/m);
      await untilLed([b, c]);
      await recording.hold(undefined, () => append(b));
    });
    assertFired(alerts, "TailraceNodeDown a");
  });

  test("a follower is stopped, and falls far behind", options, async () => {
    const alerts = await scenes.cluster(async (nodes, recording) => {
      const [a, b, c] = nodes;
      await ledByFirst(nodes);
      await recording.hold(5);
      await c.end("SIGTERM");
      await recording.scrape();
      await untilAll([a, b], /^tailrace_node_state\{node="c",state="stopped"/m);
      await appendMany(a, 11_000);
      await recording.hold();
    });
    assertFired(alerts, "TailraceNodeStopped c");
  });

  test("the majority is killed", options, async () => {
    const alerts = await scenes.cluster(async ([a, b, c], recording) => {
      await recording.hold(5);
      await Promise.all([b.end("SIGKILL"), c.end("SIGKILL")]);
      await untilAll([a], /^tailrace_groups_leaderless [1-9]/m);
      await recording.hold();
    });
    assertFired(alerts, "TailraceNoLeader");
  });

  test("all nodes are killed", options, async () => {
    const alerts = await scenes.cluster(async (nodes, recording) => {
      await recording.hold(5);
      await Promise.all(nodes.map(({ process }) => process.end("SIGKILL")));
      await recording.hold();
    });
    assertFired(alerts, "TailraceScrapeFails a", "TailraceScrapeFails b", "TailraceScrapeFails c");
  });

  const hasStrace = unless(spawnSync("strace", ["-V"]).status === 0, "there is no strace");
  test("the disk of a follower hangs", { ...options, ...hasStrace }, async () => {
    const alerts = await scenes.cluster(async (nodes, recording) => {
      const [a, , c] = nodes;
      await ledByFirst(nodes);
      await recording.hold(5);
      const hang = ["-e", "trace=fdatasync", "-e", "inject=fdatasync:delay_enter=600s"];
      const strace = new ServerProcess(["strace", "-f", "-p", `${c.pid}`, ...hang]);
      try {
        await strace.until("it was attached", () => /attached/.exec(strace.output()) ?? undefined);
        await appendMany(a, 11_000);
        await recording.hold();
      } finally {
        await strace.end("SIGKILL");
      }
    });
    assertFired(alerts, "TailraceFollowerLags c");
  });

  test("the network is slow", options, async () => {
    const links: SlowLink[] = [];
    const behindLink = async (_: string, peerPort: number) => {
      const link = await slowLink(peerPort);
      links.push(link);
      return { args: ["--advertise-peer", link.address] };
    };
    try {
      const alerts = await scenes.cluster(async (nodes, recording) => {
        await ledByFirst(nodes);
        await recording.hold(5);
        for (const link of links) link.delayMs = 170;
        await recording.hold(undefined, () => new Promise((resolve) => setTimeout(resolve, 300)));
      }, behindLink);
      assertFired(alerts, "TailraceHeartbeatsMissed b", "TailraceHeartbeatsMissed c");
    } finally {
      for (const link of links) link.close();
    }
  });

  test("leaders pause again and again", options, async () => {
    const leads = /^tailrace_group_role\{stream="_meta",role="leader"\} 1/m;
    const leaderAmong = async (nodes: readonly ClusterNode[]) => {
      const texts = await Promise.all(nodes.map(metricsOf));
      await new Promise((resolve) => setTimeout(resolve, 100));
      return nodes[texts.findIndex((text) => leads.test(text))];
    };
    const alerts = await scenes.cluster(async (nodes, recording) => {
      while (recording.minute < 40) {
        const leader = await leaderAmong(nodes);
        if (leader === undefined) continue;
        leader.pause();
        await until(async () => (await leaderAmong(nodes.filter((node) => node !== leader))) !== undefined);
        leader.resume();
        await untilAll(nodes, /^tailrace_gossip_members\{state="alive"\} 3/m);
        await untilLed(nodes);
        await recording.hold(3);
      }
    });
    assertFired(alerts, "TailraceLeadersChangeOften");
  });

  test("a byte flips in the segment of a follower, which repairs it", options, async () => {
    const alerts = await scenes.cluster(async (nodes, recording) => {
      const [a, , c] = nodes;
      await ledByFirst(nodes);
      for (let i = 0; i < 12; i++) await append(a, largeBytes);
      await untilAll([a], /^tailrace_follower_log_lag_batches\{stream="orders",node="c"\} 0/m);
      await recording.hold(5);
      await corrupt(c, /^tailrace_replicas_(repaired|renewed)_total [1-9]/m);
      await untilLed(nodes);
      await recording.hold();
    });
    assertFired(alerts, "TailraceCorruption c");
  });

  test("a byte flips in the segment of a standalone node", options, async () => {
    const alerts = await scenes.standalone({}, async (node, recording) => {
      for (let i = 0; i < 12; i++) await append(node, largeBytes);
      await corrupt(node, /^tailrace_logs_corrupt 1/m);
      await recording.hold();
    });
    assertFired(alerts, "TailraceCorruption a");
  });

  test("a byte flips in the journal, which nobody reads", options, async () => {
    const alerts = await scenes.standalone({}, async (node, recording) => {
      await append(node, 100);
      flipByte(path.join(node.data, "journal/0"), 20);
      await untilAll([node], /^tailrace_journal_corrupt 1/m);
      await recording.hold();
    });
    assertFired(alerts, "TailraceCorruption a");
  });

  test("the disk of a follower is full, and it falls far behind", options, async () => {
    assert.ok(small instanceof SmallVolume);
    const onSmallVolume = (id: string) => (id === "c" ? { data: path.join(small.folder, "data") } : {});
    const alerts = await scenes.cluster(async (nodes, recording) => {
      await ledByFirst(nodes);
      await recording.hold(5);
      small.fill();
      await untilAll([nodes[2]], /^tailrace_disk_full 1/m);
      await appendMany(nodes[0], 11_000);
      await recording.hold();
    }, onSmallVolume);
    assertFired(alerts, "TailraceDiskFull c");
  });

  test("a certificate is about to expire", options, async () => {
    const authority = await TestAuthority.create(scenes.folder());
    const withCertificate = async (name: string) => {
      const request = { kind: "server", name, hosts: [{ type: "ip", value: "127.0.0.1" }] } as const;
      const pair = await authority.make(request, "valid", (name === "c" ? 13 : 15) * dayMs);
      const { cert, key } = authority.write(name, pair);
      return { args: ["--tls-cert", cert, "--tls-key", key], ca: authority.pem };
    };
    const alerts = await scenes.cluster((_, recording) => recording.hold(), withCertificate);
    assertFired(alerts, "TailraceCertificateExpires c");
  });

  test("the key set is removed", options, async () => {
    const folder = scenes.folder();
    const { keySet } = await Credentials.create(folder);
    const data = path.join(folder, "data");
    const id = await storePolicy(data, parsePolicy('{"rules": [{"subject": "anonymous", "allow": ["observe"]}]}'), []);
    const args = ["--jwt-keys", keySet, "--jwt-issuers", issuer, "--jwt-audiences", audience];
    const alerts = await scenes.standalone({ id, data, args }, async (node, recording) => {
      await recording.hold(15);
      assertFired(recording.alerts());
      fs.rmSync(keySet);
      await untilAll([node], /^tailrace_jwt_key_set_failures_total [1-9]/m);
      await recording.hold();
    });
    assertFired(alerts, `TailraceKeySetUnreadable ${id}`);
  });

  for (const [status, state] of [
    [500, "retrying"],
    [503, "backing_off"],
    [410, "halted"],
  ] as const) {
    test(`the endpoint of a subscription answers ${status}`, options, async () => {
      await using receiver = await startPushReceiver({ answer: () => status });
      const name = "billing";
      const alerts = await scenes.standalone({ args: pushArgs(scenes.folder()) }, (node, recording) =>
        withClient(node.url, async ({ push }) => {
          const fail = async () => {
            await untilAll([node], new RegExp(`^tailrace_subscription_state\\{.*state="${state}"`, "m"));
            await recording.scrape();
          };
          await push.setSubscription({ name, streams: stream, url: receiver.url, secret: receiver.secret });
          await append(node);
          await fail();
          await push.pauseSubscription({ name });
          await recording.hold(20);
          assertFired(recording.alerts());
          await push.resumeSubscription({ name });
          await fail();
          await recording.hold(20);
        }),
      );
      assertFired(alerts, "TailraceSubscriptionFails");
    });
  }

  test("a node behind a proxy serves everybody", options, async () => {
    const behindProxy = (id: string) => ({ args: id === "c" ? ["--trusted-proxies", "127.0.0.1"] : [] });
    assertFired(await scenes.cluster((_, recording) => recording.hold(), behindProxy), "TailraceExposed c");
  });

  test("the streams hold almost stored_max_bytes", options, async () => {
    const alerts = await scenes.cluster(
      async (nodes, recording) => {
        await ledByFirst(nodes);
        for (let i = 0; i < 10; i++) await append(nodes[0], 970_000);
        await recording.hold();
      },
      (id) => ({ args: id === "a" ? ["--stored-max-bytes", "10MiB"] : [] }),
    );
    assertFired(alerts, "TailraceStorageLimitClose a");
  });

  test("a voter is removed, and not replaced", options, async () => {
    const alerts = await scenes.cluster(async (nodes, recording) => {
      await ledByFirst(nodes);
      await despiteElections(() => withClient(nodes[0].url, ({ cluster }) => cluster.removeVoter({ nodeId: "c" })));
      await untilAll([nodes[0]], /^tailrace_voters 2$/m);
      await recording.hold(20);
    });
    assertFired(alerts, "TailraceTooFewVoters");
  });

  test("a stream doesn't get its replicas", options, async () => {
    const alerts = await scenes.cluster(async (nodes, recording) => {
      const lacksReplicas = async () => {
        const name = `s${recording.minute}`;
        await withClient(nodes[0].url, async ({ streams }) => {
          await despiteElections(() => streams.createStream({ name, settings: { replicationFactor: 1n } }));
          await despiteElections(() => streams.updateStream({ name, settings: { replicationFactor: 3n } }));
        });
        await recording.scrape();
        return recording.sumOf("tailrace_streams_under_replicated") > 0;
      };
      await until(lacksReplicas);
      // Healthy nodes add the replicas within seconds.
      recording.repeat(20);
    });
    assertFired(alerts, "TailraceTooFewReplicas");
  });

  test("the seeds belong to other clusters", options, async () => {
    const folder = scenes.folder();
    // Each folder first becomes a cluster of its own, as it does in a restore.
    await withCluster({ nodes: 3, standalone: true, folder }, async () => {});
    await withCluster({ nodes: 3, start: 0, folder }, async ({ nodes }) => {
      const recording = new Recording(nodes);
      for (const node of nodes) node.start();
      await untilAll(nodes, /^tailrace_seeds_in_other_clusters 2$/m);
      await recording.hold(20);
      assertFired(recording.alerts(), "TailraceSeedsInOtherCluster");
    });
  });

  test("there are almost streams_max streams", options, async () => {
    const alerts = await scenes.cluster(
      async (nodes, recording) => {
        await withClient(nodes[0].url, async ({ streams }) => {
          for (let i = 0; i < 19; i++) await despiteElections(() => streams.createStream({ name: `s${i}` }));
        });
        await untilLed(nodes);
        await recording.hold();
      },
      () => ({ args: ["--streams-max", "20"] }),
    );
    assertFired(alerts, "TailraceStreamLimitClose");
  });
});

/** Appends this many batches of one record. */
async function appendMany({ url }: ClusterNode, count: number): Promise<void> {
  await withClient(url, async ({ log }) => {
    let left = count;
    const writer = async () => {
      while (left-- > 0) await despiteElections(() => log.append({ stream, records: [{}] }));
    };
    await Promise.all(Array.from({ length: 100 }, writer));
  });
}

/**
 * Flips a byte of the stream's segment while the node is stopped, then reads until the node's metrics show that it has
 * noticed.
 */
async function corrupt(node: ClusterNode, noticed: RegExp): Promise<void> {
  await node.end("SIGTERM");
  const groups = path.join(node.data, "groups");
  const files = fs.readdirSync(groups, { recursive: true, encoding: "utf8" }).map((file) => path.join(groups, file));
  const segment = files.find((file) => file.endsWith(".log") && fs.statSync(file).size > largeBytes);
  flipByte(segment ?? assert.fail(`no segment among ${files}`), largeBytes / 2);
  await node.restart();
  // A read ends before a corrupt batch. Only a read that begins at that batch reports the corruption.
  let offset = 0n;
  await until(async () => {
    const start = { at: { case: "offset", value: offset } } as const;
    const read = await withClient(node.url, ({ log }) => log.read({ stream, start })).catch(() => undefined);
    offset = read?.nextOffset ?? offset;
    return noticed.test(await metricsOf(node));
  });
}

interface SlowLink {
  readonly address: string;
  /** The delay in each direction. */
  delayMs: number;
  close(): void;
}

/** A proxy in front of a port on loopback. */
async function slowLink(port: number): Promise<SlowLink> {
  const pass = (from: net.Socket, to: net.Socket) => {
    from.setNoDelay().on("error", () => {});
    from.on("data", (bytes) => setTimeout(() => to.write(bytes), link.delayMs));
    from.on("close", () => setTimeout(() => to.destroy(), link.delayMs));
  };
  const server = net.createServer((client) => {
    const node = net.connect(port, "127.0.0.1");
    pass(client, node);
    pass(node, client);
  });
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  const address = `127.0.0.1:${(server.address() as net.AddressInfo).port}`;
  const link = { address, delayMs: 0, close: () => void server.close() };
  return link;
}
