/**
 * One fault of each kind in turn, while clients append and read. The long tests try each kind more often, in more
 * ways and on more nodes.
 */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import { test } from "node:test";
import { separateHosts, whyNoCuts } from "../support/hosts.ts";
import { caughtUp } from "../support/judge.ts";
import { untilReported } from "../support/servers.ts";
import { backMaxMs, underLoad } from "../support/under-load.ts";

test("a killed leader, a cut link, a lost disk and a new node cause no loss of acknowledged records", {
  timeout: 300_000,
}, async () => {
  const options = { nodes: 4, start: 3, voters: 3, network: separateHosts };
  await underLoad(
    "one fault of each kind",
    { ...options, followAt: ({ nodes }) => nodes.slice(0, 3) },
    async (scene) => {
      const { cluster, load, stream } = scene;
      const founders = cluster.nodes.slice(0, 3);

      const killed = await cluster.leaderOf(stream, founders);
      await killed.end("SIGKILL");
      await load.nextAck(backMaxMs);
      killed.start();
      await killed.ready();
      await caughtUp(killed, founders, stream);

      // Without network namespaces, the leader is paused instead.
      const silent = await cluster.leaderOf(stream, founders);
      const others = founders.filter((node) => node !== silent);
      const links = cluster.linksBetween([silent], others);
      if (whyNoCuts === undefined) await cluster.hosts.cut(links);
      else silent.pause();
      assert.notEqual(await cluster.leaderOf(stream, others), silent);
      await load.nextAck(backMaxMs);
      if (whyNoCuts === undefined) await cluster.hosts.heal(links);
      else silent.resume();
      await caughtUp(silent, others, stream);

      const wiped = await cluster.leaderOf(stream, founders);
      await wiped.end("SIGKILL");
      fs.rmSync(wiped.data, { recursive: true });
      await load.nextAck(backMaxMs);
      wiped.start();
      await wiped.ready();
      await caughtUp(wiped, founders, stream);

      const joining = cluster.node("d");
      joining.start();
      await joining.ready();
      await untilReported(joining, "it has joined", ({ servers }) => servers.length === cluster.nodes.length);
    },
  );
});
