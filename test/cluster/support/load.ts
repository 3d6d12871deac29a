/**
 * Clients of all protocols that append, read and tail concurrently until they are stopped.
 * @module
 */
import * as crypto from "node:crypto";
import { present } from "../../../src/base/assert.ts";
import type { NodeClient } from "../../../src/client/common/client.ts";
import { RequestError, toRequestError } from "../../../src/client/common/errors.ts";
import { backoffMs } from "../../../src/client/common/retry.ts";
import { followParts } from "../../../src/client/read/follower.ts";
import { atOffset } from "../../../src/client/read/reader.ts";
import type { AppendOutcome, Consistency, SeenBatch } from "../../../src/sim/history/history.ts";
import { fromPosition } from "../../../src/wire/position.ts";
import type { ClusterNode } from "../../support/cluster-node.ts";
import type { Seeded } from "../../support/seeded.ts";
import { waitMaxMs } from "../../support/until.ts";
import { type AppendOptions, ClusterClient, connect, type Protocol, protocols, seen } from "./cluster-client.ts";
import { Recorder } from "./recorder.ts";

/** Pause between two operations of a client, which leaves CPU time for the nodes. */
const restMs = { least: 2, most: 20 };
const recordsMax = 3;
const createMaxMs = 5_000;
const createTriesMax = 100;
/** A reader starts at most this many records before the end. */
const backMax = 30;

export interface LoadOptions {
  readonly nodes: readonly ClusterNode[];
  readonly stream: string;
  readonly random: Seeded;
  /** The nodes at which the stream is tailed. Default: all. A tail waits for a node that is not up yet. */
  readonly followAt?: readonly ClusterNode[];
  /** The stream's replication factor, if it is not the default. */
  readonly replicationFactor?: number;
}

/** How long an append took with all its tries. */
export interface Appended {
  readonly tookMs: number;
  readonly tries: number;
}

export class Load {
  readonly recorder = new Recorder();
  /** The batches that each tail has received since the start of the stream. */
  readonly followed: SeenBatch[][] = [];
  /** The duration of each append with a producer, which is retried until it succeeds. */
  readonly appended: Appended[] = [];
  /**
   * Batches that were rejected although all earlier ones of their producer were acknowledged. The producer stops after
   * such a rejection.
   */
  readonly outOfPlace: string[] = [];
  /** How many appends were acknowledged so far. */
  acks = 0;
  readonly #options: LoadOptions;
  /** Called for each acknowledged append, with the time at which the append was sent. */
  readonly #waiting = new Set<(invokedMs: number) => void>();
  readonly #stopping = new AbortController();
  readonly #leaving = new AbortController();
  readonly #running: Promise<void>[] = [];
  readonly #following: Promise<void>[] = [];
  #nextOffset = 0;
  #number = 0;

  private constructor(options: LoadOptions) {
    this.#options = options;
  }

  /** Creates the stream, and starts three writers, a reader and a tail for each protocol. */
  static async start(options: LoadOptions): Promise<Load> {
    await makeStream(options);
    const load = new Load(options);
    for (const protocol of protocols) {
      for (const loop of [load.#produce, load.#write, load.#append, load.#read]) {
        load.#run(loop, load.#client(load.#number++, protocol));
      }
      load.#follow(protocol, load.#number);
    }
    return load;
  }

  /** Adds readers that send linearizable reads to a single node. */
  readAt(node: ClusterNode): void {
    const { stream } = this.#options;
    const { recorder } = this;
    for (const protocol of protocols) {
      const client = new ClusterClient({ number: this.#number++, protocol, nodes: [node], recorder });
      this.#run(async () => {
        while (!this.#isStopping) {
          await client.read({ stream, from: this.#nextOffset, consistency: { kind: "linearizable" } });
          await this.#rest();
        }
      }, client);
    }
  }

  /** Tells all clients to stop, without waiting for them. */
  abandon(): void {
    this.#stopping.abort();
    this.#leaving.abort();
  }

  /** Lets writers and readers finish their current operation, and starts no more. */
  async stop(): Promise<void> {
    this.#stopping.abort();
    await Promise.all(this.#running);
  }

  /** Stops the tails once each has received this many batches. */
  async stopFollowing(batches: number): Promise<void> {
    const begin = performance.now();
    while (this.followed.some(({ length }) => length < batches)) {
      await Promise.race([sleep(20), Promise.all(this.#following)]);
      if (performance.now() - begin < waitMaxMs) continue;
      const given = this.followed.map(({ length }) => length).join(", ");
      throw new Error(`the tails received ${given} of ${batches} batches within ${waitMaxMs} ms`);
    }
    this.#leaving.abort();
    await Promise.all(this.#following);
  }

  /**
   * Resolves with the milliseconds until the first acknowledgement of an append that starts after this call.
   * @throws {Error} if no acknowledgement arrives within `waitMaxMs`.
   */
  async nextAck(waitMaxMs: number): Promise<number> {
    const beginMs = performance.now();
    return await new Promise((resolve, reject) => {
      const end = () => {
        clearTimeout(timer);
        this.#waiting.delete(acknowledged);
      };
      const acknowledged = (invokedMs: number) => {
        if (invokedMs < beginMs) return;
        end();
        resolve(performance.now() - beginMs);
      };
      const timer = setTimeout(() => {
        end();
        reject(new Error(`no append was acknowledged for ${waitMaxMs} ms`));
      }, waitMaxMs);
      this.#waiting.add(acknowledged);
    });
  }

  #client(number: number, protocol: Protocol): ClusterClient {
    const { nodes } = this.#options;
    return new ClusterClient({ number, protocol, nodes, recorder: this.recorder });
  }

  #run(loop: (client: ClusterClient) => Promise<void>, client: ClusterClient): void {
    const running = loop.call(this, client).finally(() => client.close());
    // The error is thrown when the load is stopped.
    running.catch(() => {});
    this.#running.push(running);
  }

  get #isStopping(): boolean {
    return this.#stopping.signal.aborted;
  }

  /** Appends batches as a producer, and retries each until it succeeds. */
  async #produce(client: ClusterClient): Promise<void> {
    const id = crypto.randomBytes(16).toString("hex");
    for (let sequence = 0; !this.#isStopping; sequence++) {
      const value = `p${client.number}-${sequence}`;
      const append = { value, count: this.#count(), producer: { id, epoch: 0, sequence } };
      const beginMs = performance.now();
      for (let tries = 1; ; tries++) {
        const { kind } = await this.#try(client, append);
        if (kind === "refused") {
          this.outOfPlace.push(value);
          return;
        }
        if (kind === "ok" || kind === "duplicate") {
          this.appended.push({ tookMs: performance.now() - beginMs, tries });
          break;
        }
        if (this.#isStopping) return;
        await sleep(backoffMs(tries - 1));
      }
      await this.#rest();
    }
  }

  /** Appends batches without retries. */
  async #write(client: ClusterClient): Promise<void> {
    for (let serial = 0; !this.#isStopping; serial++) {
      const { kind } = await this.#try(client, { value: `w${client.number}-${serial}`, count: this.#count() });
      if (kind !== "ok") await sleep(backoffMs(0));
      await this.#rest();
    }
  }

  /** Appends batches conditionally. The expected offset is the last end of the stream that this writer saw. */
  async #append(client: ClusterClient): Promise<void> {
    let expectedOffset = 0;
    for (let serial = 0; !this.#isStopping; serial++) {
      const append = { value: `c${client.number}-${serial}`, count: this.#count(), expectedOffset };
      const outcome = await this.#try(client, append);
      if (outcome.kind === "ok") expectedOffset = outcome.nextOffset;
      else if (outcome.kind === "refused" && outcome.shown.kind === "offset") expectedOffset = outcome.shown.nextOffset;
      else await sleep(backoffMs(0));
      if (outcome.kind !== "refused") await this.#rest();
    }
  }

  async #read(client: ClusterClient): Promise<void> {
    const { random, stream } = this.#options;
    const consistencies: (() => Consistency)[] = [
      () => ({ kind: "local" }),
      () => ({ kind: "linearizable" }),
      () => ({ kind: "atLeast", offset: this.#nextOffset }),
    ];
    for (let i = random.between(0, 2); !this.#isStopping; i++) {
      const consistency = consistencies[i % consistencies.length]?.() ?? { kind: "local" };
      const from = Math.max(0, this.#nextOffset - random.between(0, backMax));
      const { kind } = await client.read({ stream, from, consistency, maxRecords: random.between(0, 1) * 10 });
      if (kind !== "ok") await sleep(backoffMs(0));
      await this.#rest();
    }
  }

  /** Tails at one node, whatever happens to that node. */
  #follow(protocol: Protocol, number: number): void {
    const { nodes, stream, followAt = nodes } = this.#options;
    const node = present(followAt[number % followAt.length], "a load needs nodes");
    const found: SeenBatch[] = [];
    this.followed.push(found);
    const { signal } = this.#leaving;
    const following = (async () => {
      while (!signal.aborted) {
        await reached(node, signal);
        const { client, close } = connectToLatest(protocol, node);
        try {
          for await (const { batches } of followParts(client, { stream, start: atOffset(0), signal })) {
            found.push(...batches.map(seen));
          }
        } catch (error) {
          // A tail reconnects by itself, but only after its first response. The node may die before that.
          if (found.length > 0 || !(error instanceof RequestError && error.isPassing)) throw error;
          await sleep(backoffMs(0));
        } finally {
          close();
        }
      }
    })();
    following.catch(() => {});
    this.#following.push(following);
  }

  async #try(client: ClusterClient, append: Omit<AppendOptions, "stream">): Promise<AppendOutcome> {
    const invokedMs = performance.now();
    const outcome = await client.append({ stream: this.#options.stream, ...append });
    if (outcome.kind !== "ok") return outcome;
    this.acks++;
    this.#nextOffset = Math.max(this.#nextOffset, outcome.nextOffset);
    for (const acknowledged of this.#waiting) acknowledged(invokedMs);
    return outcome;
  }

  #count(): number {
    return this.#options.random.between(1, recordsMax);
  }

  #rest(): Promise<void> {
    return sleep(this.#options.random.between(restMs.least, restMs.most));
  }
}

/** Resolves when a node is ready, or the signal aborts. The node may die and restart before that. */
async function reached(node: ClusterNode, signal: AbortSignal): Promise<void> {
  const isReady = () =>
    node.ready().then(
      () => true,
      () => false,
    );
  while (!signal.aborted && !(node.isUp && (await isReady()))) await sleep(100);
}

/** Reconnects for the next call if the node's URL has changed, as after a switch to TLS. */
function connectToLatest(protocol: Protocol, node: ClusterNode): { client: NodeClient; close(): void } {
  let { url } = node;
  let connection = connect(protocol, url, node.tls);
  const latest = () => {
    if (url !== node.url) {
      connection.close();
      url = node.url;
      connection = connect(protocol, url, node.tls);
    }
    return connection.client;
  };
  const client: NodeClient = {
    get log() {
      return latest().log;
    },
    get streams() {
      return latest().streams;
    },
    get cluster() {
      return latest().cluster;
    },
    get push() {
      return latest().push;
    },
    get access() {
      return latest().access;
    },
    get consumers() {
      return latest().consumers;
    },
  };
  return { client, close: () => connection.close() };
}

/** Creates the stream. Retries, because a new cluster may reject requests for a while. */
async function makeStream({ nodes, stream, replicationFactor }: LoadOptions): Promise<void> {
  const settings = replicationFactor === undefined ? {} : { replicationFactor: fromPosition(replicationFactor) };
  for (let tries = 0; ; tries++) {
    const node = present(nodes[tries % nodes.length], "a load needs nodes");
    const { client, close } = connect("gRPC", node.url, node.tls);
    try {
      await client.streams.createStream({ name: stream, settings }, { timeoutMs: createMaxMs });
      return;
    } catch (error) {
      if (tries === createTriesMax || !toRequestError(error).isWorthATry) throw error;
      await sleep(backoffMs(0));
    } finally {
      close();
    }
  }
}

function sleep(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}
