/**
 * Checks that an idle lifetime or a retention by age deletes nothing early. Time doesn't count while half of the stream's
 * voters, or of the catalogue's, are down or have lost their disks.
 * @module
 */
import { text } from "../../client/index.ts";
import { metaName } from "../../model/stream-name.ts";
import type { Stream } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import type { App } from "./app.ts";

/** Whether each voter still runs on the disk that it had. */
type Voters = readonly (() => boolean)[];
type AgeSetting = "idleTtlMs" | "retentionAgeMs";

const sampleMs = 500;
/** The part of each outage that nodes may fail to notice. */
const unnoticedMs = 10_000;

/** One record, from its append on. */
export class AgeingRecord {
  readonly #app: App;
  readonly #name: string;
  readonly #setting: AgeSetting;
  readonly #ageMaxMs: number;
  readonly #sentAtMs: number;
  readonly #catalogueLosses: number;
  /** Of the stream and of the catalogue. */
  readonly #voters = new Map<string, Voters>();
  #pastOutagesMs = 0;
  #downSinceMs: number | undefined;

  constructor(app: App, name: string, setting: AgeSetting, ageMaxMs: number) {
    this.#app = app;
    this.#name = name;
    this.#setting = setting;
    this.#ageMaxMs = ageMaxMs;
    this.#sentAtMs = app.world.wallMs;
    this.#catalogueLosses = app.ledger.catalogueLosses;
    this.#sample();
  }

  async append(): Promise<void> {
    const { client, hasFewReplicas, random } = this.#app;
    // With two replicas, a stream can lose its majority while the catalogue keeps its own.
    const replicationFactor = random.pick([0, hasFewReplicas ? 1 : 2, 2]);
    await client.stream(this.#name, { codec: text, replicationFactor, [this.#setting]: this.#ageMaxMs }).append("ages");
  }

  /** @throws {Error} The record is gone too early. */
  async exists(): Promise<boolean> {
    const { ledger, world } = this.#app;
    await this.#describe(metaName);
    const exists = (await this.#describe(this.#name))?.logStart === 0n;
    const [ageMs, outagesMs] = [this.#ageMs, this.#outagesMs].map(Math.round);
    const isIdle = this.#setting === "idleTtlMs";
    if (exists && this.#outagesMs > this.#ageMaxMs)
      world.count(`${isIdle ? "an idle stream" : "a record"} outlived an outage`);
    if (exists || this.#ageMs >= this.#ageMaxMs || ledger.catalogueLosses > this.#catalogueLosses) return exists;
    const when = `after ${ageMs} of ${this.#ageMaxMs} ms, and ${outagesMs} ms of outages`;
    throw new Error(`${isIdle ? "a stream expires" : "retention deletes a record"} early\n  "${this.#name}", ${when}`);
  }

  /** Appends, and checks until the record is gone, or nothing can delete it early any more. */
  async watch(): Promise<void> {
    const app = this.#app;
    await this.append();
    // A deletion that an outage has brought forward comes only after it.
    const isAtRisk = () => !app.isQuiet || (this.#outagesMs > 0 && this.#ageMs < this.#ageMaxMs);
    for (let exists = true; exists && isAtRisk(); await app.world.sleep(3_000))
      exists = await this.exists().catch((error) => Boolean(app.tolerate(error)));
  }

  get #ageMs(): number {
    return this.#app.world.wallMs - this.#sentAtMs - this.#outagesMs;
  }

  get #outagesMs(): number {
    const { wallMs } = this.#app.world;
    return this.#pastOutagesMs + Math.max(wallMs - (this.#downSinceMs ?? wallMs) - unnoticedMs, 0);
  }

  /** Notes the voters. */
  async #describe(name: string): Promise<Stream | undefined> {
    const { cluster } = this.#app;
    const stream = await this.#app.describe(name);
    const { voters = [], leader } = stream?.replicas ?? {};
    if (!leader || voters.includes("")) return stream;
    const runs = (nodeId: string) => {
      const machine = cluster.machineOf(nodeId);
      const { disks } = machine;
      // A folder that has moved to another machine is not lost.
      return () => machine.nodeId !== nodeId || (machine.server !== undefined && machine.disks === disks);
    };
    this.#voters.set(name, voters.map(runs));
    return stream;
  }

  #sample(): void {
    const { world } = this.#app;
    const lacksMajority = (voters: Voters) => 2 * voters.filter((runs) => runs()).length <= voters.length;
    // The last sample ends an open outage. Otherwise the age would stay at its limit, where rounding decides.
    const isYoung = this.#ageMs < this.#ageMaxMs;
    const isDown = world.isSkipping || [...this.#voters.values()].some(lacksMajority);
    if (isYoung && isDown) this.#downSinceMs ??= world.wallMs;
    else [this.#pastOutagesMs, this.#downSinceMs] = [this.#outagesMs, undefined];
    if (isYoung) world.app.after(sampleMs, () => this.#sample());
  }
}
