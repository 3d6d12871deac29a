/**
 * The profile `pages` of the catalogue simulator. `_meta` rolls every few changes, and each page has one entry. While the
 * entries keep changing, nodes are killed, cut off or lose `_meta` between two pages. The run checks that:
 * - two catalogues with the same end are equal, whichever checkpoints they were loaded from;
 * - no node takes an existing stream for deleted;
 * - after all faults have ended, the newest checkpoint gets its pages, and all nodes catch up.
 * @module
 */
import { inspect, isDeepStrictEqual } from "node:util";
import type { MetaChange } from "../../catalogue/change.ts";
import { metaGroup } from "../../stream/meta-log.ts";
import type { StoredStream } from "../../wire/catalogue.ts";
import { count } from "../cluster/world.ts";
import { must } from "../common/must.ts";
import { SimRandom } from "../common/random.ts";
import { founder } from "./founding.ts";
import type { CatalogueNode, CatalogueProcess, CatalogueWorld } from "./node.ts";
import {
  type EpisodeRunner,
  type Episodes,
  episodeRunner,
  flakyNetwork,
  outcomeOf,
  progressMs,
  wait,
} from "./world.ts";

export const pageEvents = {
  kill: "a leader was killed between two pages",
  blackout: "all nodes lost power between two pages",
  cut: "a leader was cut off between two pages",
  wipe: "a node lost _meta between two pages",
  lacking: "a node was killed while it lacked pages",
  restarted: "a node started without all pages",
  merged: "pages were merged into an older catalogue",
} as const;

const faultsPerEpisode = 2;
const streamsMax = 5;
const pollMs = 2;
/** How long a fault waits for its moment. */
const aimMs = 1_000;

export const runPages: EpisodeRunner = episodeRunner(
  [0, 1],
  {
    network: flakyNetwork,
    founder: (nodeCount, random) => founder(nodeCount, [], random.fork(), 2_000),
    retentionIntervalMs: 200,
    // A follower gets the pages one by one.
    raft: { messageMaxBytes: 300, creditBytes: 600 },
    thresholds: { formerStreamsMax: 2, pageMaxBytes: 1 },
  },
  (world, seed, episodes) => new Run(world).play(seed, episodes),
);

class Run {
  readonly #world: CatalogueWorld;
  /** Streams whose creation was acknowledged, and whose deletion was never asked for. */
  readonly #existing = new Set<number>();
  readonly #doomed = new Set<number>();
  readonly #byEnd = new Map<number, unknown>();
  /** The end and the size of each process's catalogue at the last check. */
  readonly #checked = new WeakMap<CatalogueProcess, { end: number; size: number }>();
  #isChanging = false;

  constructor(world: CatalogueWorld) {
    this.#world = world;
  }

  async play(seed: number, episodes: Episodes): Promise<void> {
    await this.#heal();
    for (const episode of episodes) {
      const random = SimRandom.of(seed, 2, episode);
      this.#isChanging = true;
      await Promise.all([this.#change(random.fork()), this.#change(random.fork()), this.#injectFaults(random.fork())]);
      await this.#heal();
    }
  }

  async #change(random: SimRandom): Promise<void> {
    for (; this.#isChanging; await wait(this.#world, random.skewed(5, 600))) {
      const streams = this.#leader?.process?.streams;
      if (streams === undefined) continue;
      const stream = [...streams.catalogue.streams()][random.between(0, streamsMax)];
      if (stream !== undefined) {
        const change = this.#changeOf(stream, random);
        await outcomeOf(this.#world, streams.meta.append(change));
      } else if (streams.catalogue.size < streamsMax) {
        // Names are used again, and their order is not that of the ids.
        const name = `s${random.between(0, 2 * streamsMax)}`;
        if (streams.catalogue.idOf(name) !== undefined) continue;
        const created = await outcomeOf(this.#world, streams.create(name, { replicationFactor: 3, idleTtlS: 86_400 }));
        if (created === undefined || created instanceof Error) continue;
        if (!this.#doomed.has(created.stream.id)) this.#existing.add(created.stream.id);
      }
    }
  }

  /** A second renewal raises the time by 1 µs, so no replica can apply one twice unnoticed. */
  #changeOf({ id, nodes }: StoredStream, random: SimRandom): MetaChange {
    switch (random.pick(["renewed", "renewed", "renewed", "placed", "deleted"] as const)) {
      case "renewed":
        return { kind: "renewed", ids: [id, ...this.#existing], nowMicros: 1 };
      case "placed":
        return { kind: "placed", placements: [{ id, nodes: nodes.toReversed() }] };
      case "deleted":
        this.#doomed.add(id);
        this.#existing.delete(id);
        return { kind: "deleted", id };
    }
  }

  async #injectFaults(random: SimRandom): Promise<void> {
    const { nodes, network, trace } = this.#world;
    for (let faults = 0; faults < faultsPerEpisode; faults++) {
      const isBetweenPages = () => {
        const step = this.#leader?.process?.streams.catalogue.paging.latest;
        return step?.due !== undefined && step.pageBytes > 0 && random.chance(0.2);
      };
      const leader = (await this.#until(isBetweenPages, 6 * aimMs)) ? this.#leader : undefined;
      const follower = nodes.filter((node) => node !== leader)[random.between(0, nodes.length - 2)];
      if (leader === undefined || follower === undefined) continue;
      // A second loss of `_meta` could take the majority.
      const fault = random.pick(["kill", "blackout", "cut", this.#isHealthy ? "wipe" : "cut"] as const);
      trace(`--- fault: ${fault}`);
      count(this.#world, pageEvents[fault]);
      if (fault === "cut") for (const { id } of nodes) this.#cutBetween(leader.id, id);
      for (const node of { kill: [leader], blackout: nodes, cut: [], wipe: [follower] }[fault])
        node.crash({ isPowerCut: fault === "blackout" });
      if (fault === "wipe") [follower.mustRebuildMeta, follower.getsPlaceholder] = [true, true];
      await this.#until(() => false, random.skewed(10, 3_000));
      network.healAll();
      for (const node of nodes) node.start();
      const lacking = () => nodes.find(({ process }) => process?.streams.catalogue.isRestoring);
      const node = (await this.#until(() => lacking() !== undefined, aimMs)) ? lacking() : undefined;
      if ((node?.process?.streams.catalogue.end ?? 0) > 1) count(this.#world, pageEvents.merged);
      if (node === undefined || random.chance(0.4)) continue;
      count(this.#world, pageEvents.lacking);
      node.crash({ isPowerCut: random.chance(0.5) });
      node.start();
    }
    this.#isChanging = false;
  }

  #cutBetween(one: string, other: string): void {
    if (one === other) return;
    this.#world.network.cut(one, other);
    this.#world.network.cut(other, one);
  }

  async #heal(): Promise<void> {
    for (const node of this.#world.nodes) node.start();
    const isComplete = ({ process }: CatalogueNode) => {
      const catalogue = process?.streams.catalogue;
      return catalogue?.end === this.#leader?.process?.streams.catalogue.end && !catalogue?.paging.latest.due;
    };
    const isRecovered = () => this.#isHealthy && this.#world.nodes.every(isComplete);
    must(await this.#until(isRecovered, progressMs), `a catalogue lacks pages or changes after ${progressMs} ms`);
  }

  get #leader(): CatalogueNode | undefined {
    return this.#world.nodes.find((node) => node.leads(metaGroup));
  }

  get #isHealthy(): boolean {
    const { nodes } = this.#world;
    return nodes.every(({ process }) => {
      const meta = process?.driver.core.group(metaGroup);
      const voters = meta?.log.committedVoters ?? [];
      return meta?.commitIsCurrent && voters.includes(meta.self) && voters.length === nodes.length;
    });
  }

  /** Checks the catalogues while it waits. Resolves with whether the condition held in time. */
  async #until(holds: () => boolean, maxMs: number): Promise<boolean> {
    const { timeline, nodes } = this.#world;
    for (const untilMs = timeline.nowMs + maxMs; timeline.nowMs < untilMs; await wait(this.#world, pollMs)) {
      for (const { process } of nodes) if (process) this.#check(process);
      if (holds()) return true;
    }
    return false;
  }

  #check(process: CatalogueProcess): void {
    const { node, streams } = process;
    const { catalogue } = streams;
    const { end, size, facts, isRestoring } = catalogue;
    const last = this.#checked.get(process);
    if (last?.end === end && last.size === size) return;
    this.#checked.set(process, { end, size });
    if (last === undefined && isRestoring && end === 0) count(this.#world, pageEvents.restarted);
    for (const id of this.#existing) must(!streams.isDeleted(id), `${node} takes stream ${id} for deleted`);
    // Batch 0 may be a placeholder.
    if (isRestoring || end <= 1) return;
    const names = [...catalogue.byName("")].map(({ name }) => [name, catalogue.idOf(name)]);
    const seen = { streams: [...catalogue.streams()], names, uptime: facts.uptime };
    const other = this.#byEnd.get(end) ?? seen;
    this.#byEnd.set(end, other);
    if (isDeepStrictEqual(seen, other)) return;
    must(false, `catalogues differ at ${end}: ${node} has ${inspect([seen, other], { depth: 5 })}`);
  }
}
