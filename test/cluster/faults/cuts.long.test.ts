/** Network partitions: symmetric, one-way and flapping. Packets are dropped silently. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { unless } from "../../support/skip.ts";
import { Machine } from "../support/figures.ts";
import { client, type Link } from "../support/host.ts";
import { separateHosts, whyNoCuts } from "../support/hosts.ts";
import { backMaxMs, passed, type Scene, underLoad } from "../support/under-load.ts";

const options = { ...unless(whyNoCuts === undefined, whyNoCuts ?? ""), timeout: 120_000 };
const threeHosts = { nodes: 3, network: separateHosts };
const cutMs = 4_000;
const silences = 7;
const flaps = 25;

describe("links that are cut", () => {
  test(
    `appends usually resume within 2.5 s after the leader's host goes silent (${silences} times)`,
    options,
    async () => {
      const machine = await Machine.measure();
      const timesMs: number[] = [];
      await underLoad("silent machine", threeHosts, async ({ cluster, load, stream }) => {
        for (let time = 0; time < silences; time++) {
          const leader = await cluster.leaderOf(stream);
          const links = cluster.linksOf(leader);
          await cluster.hosts.cut(links);
          timesMs.push(await load.nextAck(backMaxMs));
          await cluster.hosts.heal(links);
          await passed(1_500);
        }
      });
      const { medianMs } = machine.report("from a silent machine to the next acknowledged append", timesMs);
      assert.ok(medianMs < 2_500 * machine.factor, `median ${medianMs} ms`);
    },
  );

  test("a leader that only clients can reach acknowledges nothing, and the other nodes continue", options, async () => {
    await underLoad("leader cut off", threeHosts, async (scene) => {
      const { cluster, load, stream } = scene;
      const leader = await cluster.leaderOf(stream);
      load.readAt(leader);
      await whileCut(scene, cluster.linksBetween([leader], cluster.others(leader)), async () => {
        await load.nextAck(backMaxMs);
        assert.notEqual(await cluster.leaderOf(stream, cluster.others(leader)), leader);
      });
    });
  });

  for (const way of ["to", "from"] as const) {
    test(
      `a leader that ${way === "to" ? "can receive but not send" : "can send but not receive"} is replaced`,
      options,
      async () => {
        await underLoad(`one way ${way} the others`, threeHosts, async (scene) => {
          const { cluster, load, stream } = scene;
          const leader = await cluster.leaderOf(stream);
          load.readAt(leader);
          const links = cluster
            .linksBetween([leader], cluster.others(leader))
            .filter((link) => (way === "to" ? link.from : link.to) === leader.host.name);
          await whileCut(scene, links, async () => {
            await load.nextAck(backMaxMs);
            assert.notEqual(await cluster.leaderOf(stream, cluster.others(leader)), leader);
          });
        });
      },
    );
  }

  test("appends continue with a cut between the leader and a follower, or between the followers", options, async () => {
    await underLoad("one link", threeHosts, async (scene) => {
      const { cluster, load, stream } = scene;
      for (let time = 0; time < 2; time++) {
        const leader = await cluster.leaderOf(stream);
        const [one, other] = cluster.others(leader);
        assert.ok(one && other);
        const links = cluster.linksBetween([time === 0 ? leader : other], [one]);
        await whileCut(scene, links, async () => void (await load.nextAck(backMaxMs)));
        await load.nextAck(backMaxMs);
      }
    });
  });

  test("a follower can receive but not send: the leader stays, and appends continue", options, async () => {
    await underLoad("follower not heard", threeHosts, async (scene) => {
      const { cluster, load, stream } = scene;
      const leader = await cluster.leaderOf(stream);
      const [follower] = cluster.others(leader);
      assert.ok(follower);
      const all = cluster.linksBetween([follower], cluster.others(follower));
      const links = all.filter(({ from }) => from === follower.host.name);
      await whileCut(scene, links, async () => {
        await load.nextAck(backMaxMs);
        assert.equal(await cluster.leaderOf(stream, [leader]), leader);
      });
    });
  });

  test("flapping links cause no long outage and no harm", options, async () => {
    await underLoad("flapping", threeHosts, async ({ cluster, load, stream }) => {
      const leader = await cluster.leaderOf(stream);
      const links = cluster.linksBetween([leader], cluster.others(leader));
      const before = load.acks;
      for (let flap = 0; flap < flaps; flap++) {
        await cluster.hosts.cut(links);
        await passed(100 + 20 * flap);
        await cluster.hosts.heal(links);
        await passed(300);
      }
      console.log(`${load.acks - before} appends were acknowledged while links flapped`);
      assert.ok(load.acks > before);
    });
  });

  test(
    "three isolated nodes acknowledge nothing, and elect a leader when they are connected again",
    options,
    async () => {
      await underLoad("all apart", threeHosts, async (scene) => {
        const { cluster, load } = scene;
        await whileCut(scene, cluster.linksBetween(cluster.nodes, cluster.nodes), async () => {
          await assert.rejects(load.nextAck(cutMs), "an append was acknowledged by an isolated node");
        });
      });
    },
  );

  test("clients that reach only one follower append and read through it", options, async () => {
    await underLoad("behind a follower", threeHosts, async (scene) => {
      const { cluster, load, stream } = scene;
      const leader = await cluster.leaderOf(stream);
      const [, other] = cluster.others(leader);
      assert.ok(other);
      const names = [leader, other].map(({ host }) => host.name);
      const links = names.flatMap((name) => [
        { from: name, to: client },
        { from: client, to: name },
      ]);
      await whileCut(scene, links, async () => void (await load.nextAck(backMaxMs)));
    });
  });
});

/** Cuts the links while `body` runs, and for a while longer. */
async function whileCut({ cluster }: Scene, links: readonly Link[], body: () => Promise<void>): Promise<void> {
  await cluster.hosts.cut(links);
  const until = passed(cutMs);
  await body();
  await until;
  await cluster.hosts.heal(links);
}
