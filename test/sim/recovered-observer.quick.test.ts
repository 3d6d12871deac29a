/**
 * An observer that has records which a recovery has given up. `cluster recover` prefers such a copy or excludes its disk,
 * so the whole node's simulator doesn't get here. These tests write the decision into the catalogue themselves.
 */
import assert from "node:assert/strict";
import { test } from "node:test";
import { present } from "../../src/base/assert.ts";
import { founder } from "../../src/sim/catalogue/founding.ts";
import type { CatalogueNode, CatalogueWorld } from "../../src/sim/catalogue/node.ts";
import { runWorld, wait } from "../../src/sim/catalogue/world.ts";
import { metaGroup } from "../../src/stream/meta-log.ts";
import { payloadOf } from "../support/streams.ts";
import { leaderOf, processOf, until } from "./support/catalogue-world.ts";

interface Recovered {
  readonly world: CatalogueWorld;
  readonly id: number;
  readonly survivor: CatalogueNode;
  /** It knows of the recovery, but can't reach the survivor. */
  readonly observer: CatalogueNode;
}

/** The catalogue keeps its majority when two of the stream's three replicas are lost. */
const voterCount = 5;

test("an observer doesn't serve its longer copy after a recovery", () =>
  afterRecovery(async ({ id, observer }) => {
    const replica = processOf(observer).logs.replica(id);
    assert.deepEqual([replica?.commit.offset, replica?.isIncomplete], [2, true]);
  }));

test("an observer replaces its longer copy after a recovery, and the stream keeps its leader", () =>
  afterRecovery(async ({ world, id, survivor, observer }) => {
    await until(world, () => survivor.leads(id));
    await append(survivor, "later");
    world.network.healAll();
    await wait(world, 10_000);
    const stateOf = (node: CatalogueNode) => {
      const replica = processOf(node).logs.replica(id);
      const digest = processOf(node).folder.log(id)?.durableEnd.digest;
      return { leads: node.leads(id), offset: replica?.commit.offset, isIncomplete: replica?.isIncomplete, digest };
    };
    const { digest } = stateOf(survivor);
    assert.deepEqual([survivor, observer].map(stateOf), [
      { leads: true, offset: 2, isIncomplete: false, digest },
      { leads: false, offset: 2, isIncomplete: false, digest },
    ]);
  }));

async function afterRecovery(check: (recovered: Recovered) => Promise<void>): Promise<void> {
  const { failure } = await runWorld(
    1,
    { nodes: voterCount + 1, script: [] },
    {
      network: () => ({ lost: 0, doubled: 0, late: 0 }),
      founder: (_, random) => founder(voterCount, [], random.fork()),
      retentionIntervalMs: 600_000,
      play: (world) => recover(world).then(check),
    },
  );
  if (failure) throw failure;
}

/** The stream's first leader survives. Only the observer keeps the record of the next term. */
async function recover(world: CatalogueWorld): Promise<Recovered> {
  const voters = world.nodes.slice(0, voterCount);
  const observer = present(world.nodes[voterCount], "there is an observer");
  for (const node of voters) node.start();
  const { streams } = processOf(await leaderOf(world, metaGroup));
  observer.isObserver = true;
  observer.start();
  const { id } = (await streams.create("s", { replicationFactor: 3 })).stream;
  const nodes = streams.catalogue.nodesOf(id);
  const observed = () => observer.process?.logs.replica(id)?.commit.offset;
  await wait(world, 5_000);
  const survivor = await leaderOf(world, id);
  await append(survivor, "kept");
  await until(world, () => observed() === 1);

  const lost = voters.filter((node) => node !== survivor && nodes.includes(node.id));
  for (const node of lost) cut(world, survivor, node);
  await until(world, () => !survivor.leads(id));
  await append(await leaderOf(world, id), "lost");
  await until(world, () => observed() === 2);
  for (const node of lost) node.crash({ isPowerCut: true });
  cut(world, survivor, observer);

  const { self, log } = present(processOf(survivor).driver.group(id), "the survivor has a replica");
  const soleVoter = { replica: self, endIndex: log.durableEnd.index, number: 1 };
  await wait(world, 5_000);
  const { meta } = processOf(await leaderOf(world, metaGroup)).streams;
  await meta.append({ kind: "placed", placements: [{ id, nodes, soleVoter }] });
  await until(world, () => processOf(observer).streams.catalogue.stream(id)?.soleVoter !== undefined);
  return { world, id, survivor, observer };
}

async function append(leader: CatalogueNode, value: string): Promise<void> {
  await processOf(leader).streams.get("s").append(payloadOf(value), {});
}

function cut({ network }: CatalogueWorld, one: CatalogueNode, other: CatalogueNode): void {
  network.cut(one.id, other.id);
  network.cut(other.id, one.id);
}
