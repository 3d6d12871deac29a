/**
 * The writer of a stream with a writer timeout. It appends and thinks until it dies, and backs off during outages.
 * - The stream is never closed while the writer lives, nor within the timeout after an acknowledged sign.
 * - The close follows all acknowledged records.
 * @module
 */
import type { LocalStream } from "../../stream/local-stream.ts";
import { payloadOf } from "../cluster/payload.ts";
import { must } from "../common/must.ts";
import type { SimRandom } from "../common/random.ts";
import type { CatalogueProcess, CatalogueWorld } from "./node.ts";
import { outcomeOf, wait } from "./world.ts";

/** As in the client. */
const backoffMaxMs = 5_000;

export class TimedWriter {
  readonly id: number;
  isAbandoned = false;
  readonly #timeoutMs: number;
  #isAlive = true;
  #lastSignMs: number;
  #end = 0;

  constructor({ id, settings }: LocalStream, createdMs: number) {
    this.id = id;
    this.#timeoutMs = settings.writerTimeoutS * 1000;
    this.#lastSignMs = createdMs;
  }

  async live(world: CatalogueWorld, random: SimRandom, untilMs: number): Promise<void> {
    const { timeline, nodes } = world;
    for (let failedMs = 0; timeline.nowMs < untilMs;) {
      const sentMs = timeline.nowMs;
      const leaders = nodes.filter((node) => !node.isPaused && node.leads(this.id));
      const stream = leaders[random.between(0, Math.max(leaders.length - 1, 0))]?.process?.streams.byId(this.id);
      const isHeard = stream?.log.replica && (await outcomeOf(world, this.#sign(stream, random))) === true;
      if (isHeard) this.#lastSignMs = sentMs;
      await wait(world, isHeard ? this.#timeoutMs / 3 : Math.min(100 + failedMs / 2, backoffMaxMs));
      failedMs = isHeard ? 0 : failedMs + timeline.nowMs - sentMs;
    }
    this.#isAlive = false;
  }

  async #sign(stream: LocalStream, random: SimRandom): Promise<true> {
    if (random.chance(0.7)) await stream.keepAlive();
    else {
      const { nextOffset } = await stream.append(payloadOf("token", 1));
      this.#end = Math.max(this.#end, nextOffset);
    }
    return true;
  }

  check({ streams }: CatalogueProcess, nowMs: number): void {
    const stream = streams.byId(this.id);
    if (stream?.closeReason !== "abandoned") return;
    this.isAbandoned = true;
    must(!this.#isAlive && nowMs >= this.#lastSignMs + this.#timeoutMs, `stream ${this.id} was abandoned early`);
    must(stream.highWatermark >= this.#end, `the close of stream ${this.id} has lost records`);
  }
}
