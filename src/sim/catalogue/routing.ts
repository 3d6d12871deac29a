/**
 * One run of the routing simulator. Clients read and describe streams of three replicas through each of five nodes.
 * In each episode a stream loses its majority, and is placed elsewhere meanwhile. In the last one the majority never
 * returns, and the stream is recovered. A node may fail a request, but never reports what it could know to be wrong:
 * - an end below one that all replicas have had, or that a read at this process has returned;
 * - in a linearizable read, less than what was acknowledged;
 * - an end or a close that the stream doesn't have, or has lost in a recovery that the node knows of;
 * - that an existing stream is missing.
 * After the faults, every node must report the true end.
 * @module
 */

import { create } from "@bufbuild/protobuf";
import { present } from "../../base/assert.ts";
import { describe } from "../../server/forward/describe.ts";
import { itself } from "../../server/forward/peers.ts";
import { hasReason } from "../../server/forward/rejections.ts";
import { metaGroup } from "../../stream/meta-log.ts";
import type { Placement } from "../../wire/catalogue.ts";
import { Consistency, ReadRequestSchema } from "../../wire/gen/tailrace/v1/log_pb.ts";
import { payloadOf } from "../cluster/payload.ts";
import { count } from "../cluster/world.ts";
import { must } from "../must.ts";
import { SimRandom } from "../random.ts";
import type { Simulation, SimulationOptions, SimulationReport } from "../simulation.ts";
import { founder } from "./founding.ts";
import type { CatalogueNode, CatalogueProcess, CatalogueWorld } from "./node.ts";
import { routerOf } from "./router.ts";
import { catalogueSimulation } from "./simulation.ts";
import { type Episodes, outcomeOf, progressMs, runWorld, wait } from "./world.ts";

const routingEvents = {
  remote: "a node without a replica answered",
  rejected: "a node was not ready to answer",
  moved: "a stream without a majority was placed elsewhere",
  lostRecords: "a recovery lost records",
  lostClose: "a recovery lost a close",
} as const;

const recoveryEpisode = 2;
const allEpisodes: Episodes = [0, 1, recoveryEpisode];
const nodeCount = 5;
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
    { ...options, script, nodes: nodeCount },
    {
      network: () => ({ lost: 0, doubled: 0, late: 0 }),
      founder: (nodes, random) => founder(nodes, [], random.fork()),
      retentionIntervalMs: 10_000,
      play: async (world) => {
        for (const node of world.nodes) node.start();
        for (const number of script) await new Episode(world, number, SimRandom.of(seed, 2, number)).play();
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

  async play(): Promise<void> {
    const [world, random] = [this.#world, this.#random];
    const id = await this.#create();
    await this.#append(id, { isClosing: false });
    await this.#untilAllAgree();
    this.#replicatedOffset = 1;
    const holders = this.#running.filter(({ process }) => process?.driver.group(id));
    const survivor = this.#oneOf(holders);
    const lost = holders.filter((node) => node !== survivor).slice(0, 2);
    const stopTail = await this.#tailAt(this.#oneOf(world.nodes));
    if (random.chance(0.7)) this.#cut(survivor, lost);
    await this.#append(id, { isClosing: random.chance(0.5) });
    await this.#pass(2_000);

    for (const node of lost) node.crash({ isPowerCut: random.chance(0.5) });
    world.network.healAll();
    const left = world.nodes.filter((node) => !lost.includes(node));
    for (const node of left.filter(() => random.chance(0.5))) {
      node.crash({ isPowerCut: random.chance(0.5) });
      node.start();
    }
    let nodes = holders.map((node) => node.id);
    if (random.chance(0.7)) {
      const added = this.#oneOf(left.filter((node) => node !== survivor));
      nodes = [survivor.id, added.id, this.#oneOf(lost).id];
      await this.#place({ id, nodes });
      count(world, routingEvents.moved);
    }
    await this.#pass(outageMs);

    if (this.#number === recoveryEpisode) await this.#recover({ id, nodes }, survivor);
    else for (const node of lost) node.start();
    await this.#untilAllAgree();
    if (!this.#history?.sent.isClosed) await this.#append(id, { isClosing: false });
    await this.#untilAllAgree();
    stopTail();
  }

  async #create(): Promise<number> {
    await this.#atLeader(metaGroup, "the stream is not created", async ({ streams }) => {
      this.#id = (await streams.create(this.#name, { replicationFactor: 3 })).stream.id;
    });
    return present(this.#id, "the stream was created");
  }

  /** Appends one record exactly once. */
  async #append(id: number, { isClosing }: { isClosing: boolean }): Promise<void> {
    const history = present(this.#history, "no append runs during a recovery");
    const producer = { id: this.#random.bytes(16), epoch: 0, sequence: 0 };
    const options = isClosing ? { producer, close: isClosing } : { producer };
    history.sent = { offset: history.sent.offset + 1, isClosed: isClosing };
    await this.#atLeader(id, "no append succeeds", async ({ streams }) => {
      await streams.get(this.#name).append(payloadOf("record", 1), options);
    });
    history.acknowledged = history.sent;
  }

  #place(placement: Placement): Promise<void> {
    return this.#atLeader(metaGroup, "the stream is not placed", ({ streams }) => streams.place([placement]));
  }

  /** Records the decision that `cluster recover` would make. */
  async #recover({ id, nodes }: Placement, survivor: CatalogueNode): Promise<void> {
    const { self, log } = present(survivor.process?.driver.group(id), "the survivor has a replica");
    const { index: endIndex, offset } = log.durableEnd;
    const { sent } = present(this.#history, "one recovery runs at a time");
    const hasLoss = offset < sent.offset;
    if (hasLoss) count(this.#world, sent.isClosed ? routingEvents.lostClose : routingEvents.lostRecords);
    this.#history = undefined;
    await this.#place({ id, nodes, soleVoter: { replica: self, endIndex, number: 1 } });
    const knows = ({ process }: CatalogueNode) => process?.streams.catalogue.stream(id)?.soleVoter !== undefined;
    await this.#until("the recovery is not announced", async () => this.#running.every(knows));
    this.#history = historyAt({ offset, isClosed: sent.isClosed && !hasLoss });
  }

  /** Watches the stream as a tail does. A node without a replica then keeps polling the others. */
  async #tailAt({ process }: CatalogueNode): Promise<() => void> {
    const { streams } = routerOf(this.#world, present(process, "all nodes are running"));
    return (await streams.find(this.#name)).watch(() => {});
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
    const { highWatermark, closed } =
      question === "description"
        ? await describe(await router.streams.find(this.#name))
        : await router.read(create(ReadRequestSchema, { stream: this.#name, consistency }), itself);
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
