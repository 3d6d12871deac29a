/**
 * One run of the catalogue simulator. In each episode a stream is created and deleted, and some nodes crash right
 * after the deletion. They restart with an outdated catalogue, often without reaching its leader. The run checks that:
 * - a new stream's first voter is on its writer's node, and the others are its neighbours;
 * - no append is acknowledged that began after the stream's deletion was acknowledged;
 * - after all faults have ended, the other streams accept appends, and no node has a log of a deleted stream.
 * @module
 */
import { metaGroup } from "../../stream/meta-log.ts";
import { createdStateBytes, decodeCheckpoint } from "../../wire/checkpoint.ts";
import { payloadOf } from "../cluster/payload.ts";
import { count } from "../cluster/world.ts";
import { Broken, must } from "../common/must.ts";
import { SimRandom } from "../common/random.ts";
import { founder } from "./founding.ts";
import type { CatalogueNode, CatalogueProcess, CatalogueWorld } from "./node.ts";

import { type EpisodeRunner, type Episodes, episodeRunner, outcomeOf, progressMs, wait } from "./world.ts";

/** The events that a run counts. */
export const events = {
  deleted: "deleted a stream",
  unplaced: "a stream had no placement",
  outdated: "a restarted node listed a deleted stream",
  rebuilt: "a catalogue was rebuilt",
} as const;

const allEpisodes: Episodes = [0, 1, 2];
/** How long the faults after a deletion last. It is enough for two elections. */
const faultsMs = 4_000;
/** Enough time for a node to start. */
const startMs = 400;
const pollMs = 20;

export const runCatalogue: EpisodeRunner = episodeRunner(
  allEpisodes,
  {
    network: () => ({ lost: 0, doubled: 0, late: 0 }),
    founder: (nodeCount, random) =>
      founder(nodeCount, random.chance(0.3) ? allEpisodes.map(nameOf) : [], random.fork()),
    retentionIntervalMs: 10_000,
  },
  (world, seed, episodes) => new Run(world).play(seed, episodes),
);

function nameOf(episode: number): string {
  return `s${episode}`;
}

function oneOf(nodes: readonly CatalogueNode[], random: SimRandom): readonly CatalogueNode[] {
  const at = random.between(0, nodes.length - 1);
  return nodes.slice(at, at + 1);
}

class Run {
  readonly #world: CatalogueWorld;
  /** The streams whose deletion was acknowledged. */
  readonly #deleted = new Set<number>();

  constructor(world: CatalogueWorld) {
    this.#world = world;
  }

  async play(seed: number, episodes: Episodes): Promise<void> {
    await this.#heal();
    for (const episode of episodes) {
      await this.#episode(nameOf(episode), SimRandom.of(seed, 2, episode));
      await this.#heal();
    }
  }

  async #episode(name: string, random: SimRandom): Promise<void> {
    const { nodes, trace } = this.#world;
    const id = await this.#create(name, random);
    const followers = nodes.filter((node) => !node.leads(metaGroup) && node.process?.folder.log(id));
    // This node misses the deletion, and so keeps a log that was never closed.
    const lagging = followers.length > 0 && random.chance(0.5) ? oneOf(followers, random) : [];
    this.#isolate(lagging);
    if (!(await this.#atLeader(({ streams }) => streams.delete(name, id)))) return;
    trace(`--- stream ${id} is deleted`);
    count(this.#world, events.deleted);
    this.#deleted.add(id);
    await wait(this.#world, random.skewed(1, 100));
    const crashed = nodes.filter((node) => !lagging.includes(node) && random.chance(0.7));
    for (const node of crashed) node.crash({ isPowerCut: random.chance(0.5) });
    const rebuilt = crashed.length > 0 && random.chance(0.4) ? oneOf(crashed, random)[0] : undefined;
    if (rebuilt) {
      rebuilt.mustRebuildMeta = true;
      count(this.#world, events.rebuilt);
    }
    this.#world.network.healAll();
    this.#isolate(nodes.filter((node) => lagging.includes(node) || random.chance(node === rebuilt ? 0.8 : 0.3)));
    for (const node of crashed) node.start();
    await wait(this.#world, startMs);
    if (crashed.some(({ process }) => process?.streams.byId(id))) count(this.#world, events.outdated);
    for (let ms = 0; ms < faultsMs; ms += pollMs) await this.#poll();
  }

  /** Creates a stream unless it exists, appends a record, and returns its id. */
  async #create(name: string, random: SimRandom): Promise<number> {
    const replicationFactor = Math.min(random.pick([1, 3, 3]), this.#world.nodes.length);
    const writerAt = oneOf(this.#world.nodes, random)[0]?.id;
    let id = 0;
    const create = async ({ streams }: CatalogueProcess) => {
      const known = [...streams.catalogue.streams()].find(({ creation }) => creation.name === name);
      const stored =
        known ?? (await streams.create(name, { replicationFactor }, undefined, { writerAt })).stream.log.stored;
      id = stored.id;
      const [first, ...others] = decodeCheckpoint(createdStateBytes(stored.creation)).voters.map(
        ({ nodeId }) => nodeId,
      );
      if (!known && first !== writerAt)
        this.#world.fail(new Broken(`stream ${id} begins at ${first}, away from its writer`));
      const ring = this.#world.nodes.map((node) => node.id);
      const at = ring.indexOf(first ?? "");
      const far = others.find((node) => node !== ring.at(at - 1) && node !== ring[(at + 1) % ring.length]);
      if (!known && far) this.#world.fail(new Broken(`stream ${id} has a replica on ${far}, no neighbour of ${first}`));
    };
    await this.#until(() => this.#atLeader(create), `stream ${name} is not created`);
    await this.#until(() => this.#append(id), `stream ${id} accepts no append`);
    const hasOneReplica = this.#world.nodes.filter(({ process }) => process?.folder.log(id)).length === 1;
    if (replicationFactor === 1 && hasOneReplica && random.chance(0.5)) {
      // A stream that a standalone node created has no placement while it has one replica.
      await this.#atLeader(({ streams }) => streams.meta.append({ kind: "placed", placements: [{ id, nodes: [] }] }));
      count(this.#world, events.unplaced);
    }
    return id;
  }

  /** Cuts all links between these nodes and the others. */
  #isolate(side: readonly CatalogueNode[]): void {
    const { nodes, network } = this.#world;
    for (const other of nodes.filter((node) => !side.includes(node))) {
      for (const { id } of side) {
        network.cut(id, other.id);
        network.cut(other.id, id);
      }
    }
  }

  /** Ends all faults, and waits until the cluster has recovered. */
  async #heal(): Promise<void> {
    const { nodes, network } = this.#world;
    network.healAll();
    for (const node of nodes) node.start();
    const isRecovered = ({ process }: CatalogueNode) => {
      const meta = process?.driver.core.group(metaGroup);
      if (!process || !meta?.commitIsCurrent) return false;
      const voters = meta.log.committedVoters;
      const streams = [...process.streams.catalogue.streams()];
      const hasLogs = streams.every(({ id, nodes }) => !nodes.includes(process.node) || process.folder.log(id));
      const hasDeleted = [...this.#deleted].some((id) => process.folder.log(id) || process.streams.byId(id));
      const isDeleting = streams.some((stream) => stream.isDeleting);
      return voters.includes(meta.self) && voters.length === nodes.length && hasLogs && !hasDeleted && !isDeleting;
    };
    await this.#until(async () => nodes.every(isRecovered), "the logs don't match the catalogue");
    for (const { id } of [...(nodes[0]?.process?.streams.catalogue.streams() ?? [])]) {
      const isGone = () => nodes.some(({ process }) => process?.streams.byId(id)?.log.stored.isDeleting !== false);
      await this.#until(async () => isGone() || (await this.#append(id)), `stream ${id} accepts no append`);
    }
  }

  /** Lets some time pass, and tries to append to the deleted streams. */
  async #poll(): Promise<void> {
    for (const id of this.#deleted) {
      void this.#append(id).then((isAcknowledged) => {
        if (isAcknowledged) this.#world.fail(new Broken(`an append to the deleted stream ${id} was acknowledged`));
      });
    }
    await wait(this.#world, pollMs);
  }

  /** Appends at a node that considers itself the stream's leader. Resolves with whether that was acknowledged. */
  async #append(id: number): Promise<boolean> {
    const { nodes } = this.#world;
    for (const { process } of nodes) process?.driver.group(id)?.requestLeader();
    const stream = nodes.find((node) => node.leads(id))?.process?.streams.byId(id);
    return stream?.log.replica !== undefined && (await this.#succeeds(stream.append(payloadOf("record", 1), {})));
  }

  async #atLeader(request: (process: CatalogueProcess) => Promise<unknown>): Promise<boolean> {
    const process = this.#world.nodes.find((node) => node.leads(metaGroup))?.process;
    return process !== undefined && (await this.#succeeds(request(process)));
  }

  async #succeeds(request: Promise<unknown>): Promise<boolean> {
    return (
      (await outcomeOf(
        this.#world,
        request.then(() => true),
      )) === true
    );
  }

  async #until(holds: () => Promise<boolean>, otherwise: string): Promise<void> {
    const { timeline } = this.#world;
    const untilMs = timeline.nowMs + progressMs;
    while (!(await holds())) {
      must(timeline.nowMs < untilMs, `${otherwise} within ${progressMs} ms after all faults ended`);
      await this.#poll();
    }
  }
}
