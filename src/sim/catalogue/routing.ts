/**
 * One run of the routing simulator. Clients append to, read and describe streams of three replicas through five voters
 * and an observer. In half of the runs, idle streams are dormant. First, links fail under live readers. In the other
 * episodes a stream loses its majority, and is placed elsewhere meanwhile. In the last episode the majority never
 * returns, and the stream is recovered. A node may fail a request, but never reports what it could know to be wrong:
 * - an end below one that all replicas have had, or that a read at this process has returned;
 * - in a linearizable read, less than what was acknowledged;
 * - an end or a close that the stream doesn't have, or has lost in a recovery that the node knows of;
 * - that an existing stream is missing;
 * - that a live reader is current, 20 s after a record that it lacks.
 * After the faults, every node must report the true end.
 * @module
 */

import { create } from "@bufbuild/protobuf";
import { present } from "../../base/assert.ts";
import type { ClusterStream } from "../../routing/cluster-stream.ts";
import { describe } from "../../routing/describe.ts";
import { itself } from "../../routing/peers.ts";
import { hasReason } from "../../routing/rejections.ts";
import { metaGroup } from "../../stream/meta-log.ts";
import type { Placement } from "../../wire/catalogue.ts";
import { Consistency, ReadRequestSchema, type ReadResponse } from "../../wire/gen/tailrace/v1/log_pb.ts";
import { payloadOf } from "../cluster/payload.ts";
import { count } from "../cluster/world.ts";
import { must } from "../common/must.ts";
import { SimRandom } from "../common/random.ts";
import type { Simulation, SimulationOptions, SimulationReport } from "../runner/simulation.ts";
import { founder } from "./founding.ts";
import type { CatalogueNode, CatalogueProcess, CatalogueWorld } from "./node.ts";
import { appendForwarded, routerOf } from "./router.ts";
import { catalogueSimulation } from "./simulation.ts";
import { type Episodes, outcomeOf, progressMs, runWorld, wait } from "./world.ts";

const routingEvents = {
  remote: "a node without a replica answered",
  rejected: "a node was not ready to answer",
  moved: "a stream without a majority was placed elsewhere",
  lostRecords: "a recovery lost records",
  lostClose: "a recovery lost a close",
  appendForwarded,
  dormant: "links failed under the readers of a dormant stream",
  stale: "a live reader lacked a record, and was told that it is stale",
  longerObserver: "an observer had records that a recovery lost",
} as const;

const recoveryEpisode = 2;
const allEpisodes: Episodes = [0, 1, recoveryEpisode];
const voterCount = 5;
const quietMs = 2_000;
const heartbeatMs = 5_000;
/** A live reader must learn within this time that it is stale. */
const noticeMaxMs = 20_000;
/** Enough for a new replica to find the survivor, and for a read to give up on the leader. */
const outageMs = 9_000;
const pollMs = 250;
const questions = ["read", "linearizable read", "description"] as const;

export const routingSimulation: Simulation<Episodes, never> = {
  ...catalogueSimulation,
  name: "routing",
  hasNodes: false,
  run: runRouting,
  expectedEvents: Object.values(routingEvents),
};

function runRouting(
  seed: number,
  options: SimulationOptions<Episodes, never> = {},
): Promise<SimulationReport<Episodes>> {
  const { script = allEpisodes } = options;
  return runWorld(
    seed,
    { ...options, script, nodes: voterCount + 1 },
    {
      network: () => ({ lost: 0, doubled: 0, late: 0 }),
      founder: (_, random) => founder(voterCount, [], random.fork()),
      retentionIntervalMs: 10_000,
      raft: { quietMs, lingerMs: quietMs },
      play: async (world) => {
        const observer = present(world.nodes[voterCount], "there is an observer");
        observer.isObserver = true;
        const voters = world.nodes.slice(0, voterCount);
        for (const node of voters) node.start();
        while (voters.some(({ process }) => process === undefined)) await wait(world, pollMs);
        observer.start();
        const hasDormancy = seed % 2 === 0;
        for (const number of script)
          await new Episode(world, number, SimRandom.of(seed, 2, number)).play({ observer, hasDormancy });
      },
    },
  );
}

interface End {
  readonly offset: number;
  readonly isClosed: boolean;
}

/** What is true of a stream. A recovery begins another history. */
interface History {
  sent: End;
  acknowledged: End;
  /** The highest end that a read at each process has returned. */
  readonly reported: Map<CatalogueProcess, number>;
}

function historyAt(end: End): History {
  return { sent: end, acknowledged: end, reported: new Map() };
}

class Episode {
  readonly #world: CatalogueWorld;
  readonly #number: number;
  readonly #random: SimRandom;
  readonly #name: string;
  #id: number | undefined;
  /** Undefined while a recovery is being announced: a node may then report either history. */
  #history: History | undefined = historyAt({ offset: 0, isClosed: false });
  /** An end that all replicas have had. */
  #replicatedOffset = 0;

  constructor(world: CatalogueWorld, number: number, random: SimRandom) {
    this.#world = world;
    this.#number = number;
    this.#random = random;
    this.#name = `s${number}`;
  }

  async play({ observer, hasDormancy }: { observer: CatalogueNode; hasDormancy: boolean }): Promise<void> {
    const [world, random] = [this.#world, this.#random];
    if (hasDormancy)
      await this.#atLeader(metaGroup, "no dormancy", ({ streams }) =>
        streams.meta.append({ kind: "featureUsed", feature: "many_streams" }),
      );
    const id = await this.#create();
    await this.#append({ isClosing: false });
    await this.#untilAllAgree();
    this.#replicatedOffset = 1;
    const holders = this.#running.filter((node) => node !== observer && node.process?.driver.group(id));
    if (this.#number === 0) return await this.#cutUnderReaders(id, holders);
    const survivor = this.#oneOf(holders);
    const lost = holders.filter((node) => node !== survivor).slice(0, 2);
    // A node without a replica keeps polling the others for a tail.
    const stopTail = (await this.#streamAt(this.#oneOf(world.nodes))).watch(() => {});
    if (random.chance(0.7)) this.#cut(survivor, lost);
    await this.#append({ isClosing: random.chance(0.5) });
    await this.#pass(2_000);

    for (const node of lost) node.crash({ isPowerCut: random.chance(0.5) });
    world.network.healAll();
    const left = world.nodes.filter((node) => !lost.includes(node));
    for (const node of left.filter(() => random.chance(0.5))) {
      node.crash({ isPowerCut: random.chance(0.5) });
      node.start();
    }
    // A recovery would choose the copy of an observer that it can reach.
    if (this.#number === recoveryEpisode) this.#cut(observer, world.nodes.slice(0, voterCount));
    let nodes = holders.map((node) => node.id);
    if (random.chance(0.7)) {
      const added = this.#oneOf(left.filter((node) => node !== survivor && node !== observer));
      nodes = [survivor.id, added.id, this.#oneOf(lost).id];
      await this.#place({ id, nodes });
      count(world, routingEvents.moved);
    }
    await this.#pass(outageMs);

    if (this.#number === recoveryEpisode) await this.#recover({ id, nodes }, { survivor, observer });
    else for (const node of lost) node.start();
    await this.#untilAllAgree();
    if (!this.#history?.sent.isClosed) await this.#append({ isClosing: false });
    await this.#untilAllAgree();
    const hasCopy = async () =>
      observer.process?.driver.group(id)?.log.commit.offset === this.#history?.sent.offset &&
      observer.process?.streams.byId(id)?.log.replica?.isIncomplete === false;
    await this.#until("the observer doesn't copy the stream", hasCopy);
    stopTail();
  }

  /** Cuts one node off from some replicas, while each node has a live reader and no other requests. */
  async #cutUnderReaders(id: number, holders: readonly CatalogueNode[]): Promise<void> {
    const world = this.#world;
    const readers = await Promise.all(world.nodes.map((node) => this.#streamAt(node)));
    const stops = readers.map((reader) => reader.watch(() => {}));
    const isCurrent = (reader: ClusterStream) => reader.highWatermark === this.#history?.acknowledged.offset;
    const told = new Map<ClusterStream, boolean>();
    const sendHeartbeats = async (forMs: number) => {
      for (let passedMs = 0; passedMs < forMs; passedMs += heartbeatMs) {
        await wait(world, heartbeatMs);
        for (const reader of readers) told.set(reader, reader.isStale());
        world.trace(
          `readers: ${readers.map((reader) => `${reader.highWatermark}${told.get(reader) ? " stale" : ""}`)}`,
        );
      }
    };
    await sendHeartbeats(2 * heartbeatMs);
    for (const reader of readers) must(!told.get(reader), "a reader is stale without a fault");
    if (holders.every(({ process }) => process?.driver.group(id)?.isDormant)) count(world, routingEvents.dormant);
    const victim = this.#oneOf(world.nodes);
    const others = holders.filter((node) => node !== victim);
    this.#cut(victim, others);
    // This node reaches no other replica than that of the victim, if it has one.
    const dependent = this.#oneOf(world.nodes.filter((node) => !holders.includes(node)));
    this.#cut(dependent, others);
    // In the worst case, a heartbeat comes just before the node notices.
    await Promise.all([sendHeartbeats(noticeMaxMs - heartbeatMs), this.#append({ isClosing: false, through: others })]);
    for (const [at, reader] of readers.entries()) {
      if (isCurrent(reader)) continue;
      must(
        told.get(reader) === true,
        `the reader at ${world.nodes[at]?.id} lacks a record, and is not told that it is stale`,
      );
      count(world, routingEvents.stale);
    }
    world.network.healAll();
    await sendHeartbeats(noticeMaxMs);
    for (const [at, reader] of readers.entries())
      must(isCurrent(reader) && !told.get(reader), `the reader at ${world.nodes[at]?.id} stays behind or stale`);
    for (const stop of stops) stop();
  }

  async #create(): Promise<number> {
    await this.#atLeader(metaGroup, "the stream is not created", async ({ streams }) => {
      this.#id = (await streams.create(this.#name, { replicationFactor: 3 })).stream.id;
    });
    return present(this.#id, "the stream was created");
  }

  /** Appends one record exactly once. Each attempt goes through a random node. */
  async #append({
    isClosing,
    through = this.#running,
  }: {
    isClosing: boolean;
    through?: readonly CatalogueNode[];
  }): Promise<void> {
    const history = present(this.#history, "no append runs during a recovery");
    const producer = { id: this.#random.bytes(16), epoch: 0, sequence: 0 };
    const options = isClosing ? { producer, close: "done" as const } : { producer };
    history.sent = { offset: history.sent.offset + 1, isClosed: isClosing };
    await this.#until("no append succeeds", async () => {
      const appending = this.#streamAt(this.#oneOf(through)).then((stream) =>
        stream.append(payloadOf("record", 1), options),
      );
      const outcome = await outcomeOf(this.#world, appending);
      if (outcome === undefined || hasReason(outcome, "not_ready", "fate_unknown")) return false;
      must(!(outcome instanceof Error), `an append to ${this.#name} failed: ${outcome}`);
      const nextOffset = "nextOffset" in outcome ? outcome.nextOffset : history.sent.offset;
      must(nextOffset === history.sent.offset, `an append to ${this.#name} is acknowledged with the end ${nextOffset}`);
      return true;
    });
    history.acknowledged = history.sent;
  }

  #place(placement: Placement): Promise<void> {
    return this.#atLeader(metaGroup, "the stream is not placed", ({ streams }) =>
      streams.meta.append({ kind: "placed", placements: [placement] }),
    );
  }

  /** Records the decision that `cluster recover` would make. */
  async #recover(
    { id, nodes }: Placement,
    { survivor, observer }: Record<"survivor" | "observer", CatalogueNode>,
  ): Promise<void> {
    const { self, log } = present(survivor.process?.driver.group(id), "the survivor has a replica");
    const { index: endIndex, offset } = log.durableEnd;
    const { sent } = present(this.#history, "one recovery runs at a time");
    const hasLoss = offset < sent.offset;
    if (hasLoss) count(this.#world, sent.isClosed ? routingEvents.lostClose : routingEvents.lostRecords);
    this.#history = undefined;
    await this.#place({ id, nodes, soleVoter: { replica: self, endIndex, number: 1 } });
    const observedOffset = observer.process?.driver.group(id)?.log.commit.offset ?? 0;
    if (observedOffset > offset) count(this.#world, routingEvents.longerObserver);
    await wait(this.#world, this.#random.pick([0, outageMs]));
    this.#world.network.healAll();
    const knows = ({ process }: CatalogueNode) => process?.streams.catalogue.stream(id)?.soleVoter !== undefined;
    await this.#until("the recovery is not announced", async () => this.#running.every(knows));
    this.#history = historyAt({ offset, isClosed: sent.isClosed && !hasLoss });
  }

  #streamAt({ process }: CatalogueNode): Promise<ClusterStream> {
    return routerOf(this.#world, present(process, "the node is running")).streams.find(this.#name);
  }

  #untilAllAgree(): Promise<void> {
    const agrees = async (node: CatalogueNode) => {
      const [end, truth] = [await this.#ask(node, "read"), this.#history?.acknowledged];
      return end?.offset === truth?.offset && end?.isClosed === truth?.isClosed;
    };
    const allAgree = async () => (await Promise.all(this.#running.map(agrees))).every(Boolean);
    return this.#pass(2 * pollMs).then(() => this.#until("a node doesn't report the true end", allAgree));
  }

  /** Asks a node for the stream's end, and checks the answer. Resolves with undefined if there is none. */
  async #ask({ process }: CatalogueNode, question: (typeof questions)[number]): Promise<End | undefined> {
    const [world, history, id] = [this.#world, this.#history, this.#id];
    if (process === undefined || history === undefined || id === undefined) return undefined;
    const promised = question === "linearizable read" ? history.acknowledged : { offset: 0, isClosed: false };
    const knownOffset = Math.max(this.#replicatedOffset, history.reported.get(process) ?? 0, promised.offset);
    const what = `a ${question} of ${this.#name} at ${process.node}`;
    const end = await this.#endAt(process, question).catch((error: unknown) => {
      must(!process.isAlive || hasReason(error, "not_ready"), `${what} failed: ${error}`);
      count(world, routingEvents.rejected);
      return undefined;
    });
    if (end === undefined || history !== this.#history || !process.isAlive) return undefined;
    const { offset, isClosed } = end;
    const { sent, reported } = history;
    world.trace(`${what} ends at ${offset}${isClosed ? ", closed" : ""}`);
    must(offset >= knownOffset, `${what} ends at ${offset}, before the known end ${knownOffset}`);
    must(offset <= sent.offset, `${what} ends at ${offset}, after the true end ${sent.offset}`);
    must(!isClosed || (sent.isClosed && offset === sent.offset), `${what} reports a close that the stream lacks`);
    must(isClosed || !promised.isClosed, `${what} misses the close`);
    if (question !== "description") reported.set(process, Math.max(offset, reported.get(process) ?? 0));
    if (process.driver.group(id) === undefined) count(world, routingEvents.remote);
    return end;
  }

  async #endAt(process: CatalogueProcess, question: (typeof questions)[number]): Promise<End> {
    const router = routerOf(this.#world, process);
    const consistency = question === "read" ? Consistency.UNSPECIFIED : Consistency.LINEARIZABLE;
    // A response may stop early, and only one that reaches the end reports the close.
    const readToEnd = async (from?: bigint): Promise<ReadResponse> => {
      const start = from === undefined ? undefined : ({ at: { case: "offset", value: from } } as const);
      const page = await router.read(create(ReadRequestSchema, { stream: this.#name, consistency, start }), itself);
      return page.nextOffset > (from ?? 0n) && page.nextOffset < page.highWatermark ? readToEnd(page.nextOffset) : page;
    };
    const { highWatermark, closed } =
      question === "description" ? await describe(await router.streams.find(this.#name)) : await readToEnd();
    return { offset: Number(highWatermark), isClosed: closed };
  }

  /** Lets time pass, while clients ask random nodes. */
  async #pass(ms: number): Promise<void> {
    for (let passedMs = 0; passedMs < ms; passedMs += pollMs) {
      this.#ask(this.#oneOf(this.#world.nodes), this.#random.pick(questions)).catch(this.#world.fail);
      await wait(this.#world, pollMs);
    }
  }

  /** Repeats a request at a node that takes itself for the group's leader, until it succeeds. */
  #atLeader(group: number, otherwise: string, request: (leader: CatalogueProcess) => Promise<unknown>): Promise<void> {
    return this.#until(otherwise, async () => {
      for (const { process } of this.#running) process?.driver.group(group)?.requestLeader();
      const leader = this.#running.find((node) => node.leads(group))?.process;
      const succeeded = leader && request(leader).then(() => true);
      return succeeded !== undefined && (await outcomeOf(this.#world, succeeded)) === true;
    });
  }

  async #until(otherwise: string, holds: () => Promise<boolean>): Promise<void> {
    const { timeline } = this.#world;
    const untilMs = timeline.nowMs + progressMs;
    while (!(await holds())) {
      must(timeline.nowMs < untilMs, `${this.#name}: ${otherwise} within ${progressMs} ms`);
      await this.#pass(pollMs);
    }
  }

  #cut({ id }: CatalogueNode, others: readonly CatalogueNode[]): void {
    this.#world.trace(`--- ${id} is cut off from ${others.map((other) => other.id)}`);
    for (const other of others) {
      this.#world.network.cut(id, other.id);
      this.#world.network.cut(other.id, id);
    }
  }

  get #running(): CatalogueNode[] {
    return this.#world.nodes.filter(({ process }) => process !== undefined);
  }

  #oneOf(nodes: readonly CatalogueNode[]): CatalogueNode {
    return present(nodes[this.#random.between(0, nodes.length - 1)], "there is a node to choose");
  }
}
