/**
 * A workload's client and helpers. A workload is a file in `workloads/` whose default export is a `Workload`.
 * @module
 */
import { Code, ConnectError } from "@connectrpc/connect";
import { present } from "../../base/assert.ts";
import { RequestError, type StreamOptions, type Tailrace, text, toRequestError } from "../../client/index.ts";
import type { NodeOptions } from "../../node/options.ts";
import type { Stream } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import type { SimRandom } from "../common/random.ts";
import type { Cluster } from "./cluster.ts";
import type { Ledger, StreamLedger } from "./ledger.ts";
import type { Salvage } from "./salvage.ts";
import type { World } from "./world.ts";

export interface Workload {
  /** Options that the workload needs on every node. */
  readonly options?: Partial<NodeOptions> | ((random: SimRandom) => Partial<NodeOptions>);
  /** Runs on the new cluster, before any workload starts. */
  prepare?(app: App): Promise<void>;
  /** Returns its check, which runs when the cluster is whole again, and the ledger has been checked. */
  start(app: App): (() => Promise<void>) | undefined;
}

export interface Scene {
  readonly world: World;
  readonly cluster: Cluster;
  readonly ledger: Ledger;
  readonly salvage: Salvage;
  /** Whether streams may have fewer replicas than the default. */
  readonly hasFewReplicas: boolean;
  /** Aborts when the faults are over. */
  readonly quiet: AbortSignal;
  /** The loops that end then. */
  readonly loops: Promise<void>[];
  /** Called when a fault would do the most harm. One may follow within moments. */
  provoke(): void;
}

interface FeedOptions extends StreamOptions {
  /** The number of records. By default it appends until the faults are over. */
  readonly count?: number;
  readonly paddingMin?: number;
  readonly paddingMax?: number;
  readonly hasKeys?: boolean;
  /** Runs after the last of `count` records. */
  readonly after?: () => Promise<unknown>;
}

/** Far longer than an election, a lease or a retry takes in a healthy cluster. */
const eventuallyMaxMs = 90_000;

export class App {
  readonly world: World;
  readonly cluster: Cluster;
  readonly ledger: Ledger;
  readonly random: SimRandom;
  readonly client: Tailrace;
  readonly #scene: Scene;

  constructor(scene: Scene, name: string) {
    this.#scene = scene;
    this.world = scene.world;
    this.cluster = scene.cluster;
    this.ledger = scene.ledger;
    this.random = scene.world.randomFor(`workload ${name}`);
    this.client = scene.cluster.connect(this.random);
  }

  get hasFewReplicas(): boolean {
    return this.#scene.hasFewReplicas;
  }

  get isQuiet(): boolean {
    return this.#scene.quiet.aborted;
  }

  /** Appends to a new stream in the background. */
  feed(name: string, options: FeedOptions = {}): StreamLedger {
    const { count = Number.POSITIVE_INFINITY, paddingMin = 0, paddingMax = 300, hasKeys, after, ...settings } = options;
    const random = this.world.randomFor(`feed ${name}`);
    const replicationFactor = this.hasFewReplicas ? random.pick([0, 1, 1, 2]) : 0;
    const stream = this.client.stream(name, { codec: text, replicationFactor, ...settings });
    const tracked = this.ledger.track(name);
    const append = async () => {
      const entry = tracked.send();
      const value = entry.value + ".".repeat(random.skewed(paddingMin, paddingMax));
      const fields = hasKeys ? { key: `k${random.between(0, 3)}`, delayMs: random.pick([0, 0, 2_000]) } : {};
      try {
        tracked.saw((await stream.append(value, fields)).offset, value);
        this.world.count("an append was acknowledged");
      } catch (error) {
        entry.isRejected = this.tolerate(error).nothingWritten;
      }
    };
    this.#loop(async () => {
      while (!this.isQuiet && tracked.entries.size < count) {
        await Promise.all(Array.from({ length: random.pick([1, 1, 1, 3]) }, append));
        await this.world.sleep(random.skewed(30, Number.isFinite(count) ? 500 : 3_000));
      }
      while (after && !(await this.attempt(after))) await this.world.sleep(1_000);
    });
    return tracked;
  }

  /** Repeats `work` with random pauses, until the faults are over. */
  repeat(pauseMaxMs: number, work: () => Promise<unknown>): void {
    this.#loop(async () => {
      for (;;) {
        await this.world.sleep(this.random.between(pauseMaxMs / 5, pauseMaxMs));
        if (this.isQuiet) return;
        await this.attempt(work);
      }
    });
  }

  /** Starts `work` again whenever it ends, as a supervisor does with a consumer. */
  supervise(work: () => Promise<unknown>): void {
    const run = async () => {
      for (; ; await this.world.sleep(this.random.between(500, 2_000))) await this.attempt(work);
    };
    run().catch(this.world.fail);
  }

  /** Runs `work` when the faults are over, before the ledger is checked. */
  atEnd(work: () => Promise<void>): void {
    this.#loop(() => new Promise((resolve) => this.#scene.quiet.addEventListener("abort", resolve)).then(work));
  }

  /** All facts of a stream, in one try. Undefined if it doesn't exist. */
  describe(name: string): Promise<Stream | undefined> {
    return this.client.services.streams.getStream({ name }, { timeoutMs: 5_000 }).then(
      ({ stream }) => stream,
      (error) => (toRequestError(error).reason === "STREAM_NOT_FOUND" ? undefined : Promise.reject(error)),
    );
  }

  /** Calls one of the members, without the client's retries. */
  atAnyNode<T>(call: (client: Tailrace) => Promise<T>): Promise<T> {
    const [machine] = this.random.shuffled([...this.cluster.members]);
    return this.cluster.through(present(machine, "the cluster has a member").url, call);
  }

  /** Returns whether `work` succeeded. */
  attempt(work: () => Promise<unknown>): Promise<boolean> {
    return work().then(
      () => true,
      (error) => !this.tolerate(error),
    );
  }

  /** Any request may fail during faults. @throws {Error} It is another error, or one that nothing can explain. */
  tolerate(thrown: unknown): RequestError {
    if (!(thrown instanceof RequestError || thrown instanceof ConnectError)) throw thrown;
    const error = toRequestError(thrown);
    const { reason, code, detail, message } = error;
    this.world.count(`a request failed: ${reason ?? error.kind}`);
    this.world.trace?.(`    a request fails: ${message}`);
    if (code === Code.Internal && detail) throw new Error(`a node reports an internal error\n  ${message}`);
    if (reason === "DAMAGED" && !this.ledger.hasDamage && this.ledger.losses === 0) {
      throw new Error(`a node reports damage that nothing has caused\n  ${message}`);
    }
    if ((reason === "HISTORY_CHANGED" || reason === "PAST_END") && this.ledger.losses === 0) {
      throw new Error(`a reader is told of a loss that no command has announced\n  ${message}`);
    }
    return error;
  }

  /** Waits until `problem` returns undefined. */
  async eventually(what: string, problem: () => Promise<string | undefined> | string | undefined): Promise<void> {
    for (const endMs = this.world.nowMs + eventuallyMaxMs; ; await this.world.sleep(500)) {
      let found: string | undefined;
      try {
        found = await problem();
      } catch (error) {
        found = this.tolerate(error).message;
      }
      if (found === undefined) return;
      if (this.world.nowMs > endMs) throw new Error(`${what}\n  ${found}`);
    }
  }

  /** Waits until a consumer has got every record of the final stream. */
  consumed(who: string, stream: StreamLedger, got: ReadonlySet<string>): Promise<void> {
    return this.eventually(`${who} skips a record`, () => {
      const { start, values } = stream.final;
      const at = values.findIndex((value) => !got.has(value));
      return at < 0 ? undefined : `${values[at]} at offset ${start + at} of "${stream.name}"`;
    });
  }

  #loop(run: () => Promise<void>): void {
    this.#scene.loops.push(run().catch(this.world.fail));
  }
}
