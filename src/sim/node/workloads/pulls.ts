/**
 * Workers compete for the streams of a pattern. They fail, die, extend their leases and answer late, and some records
 * crash them. They make the calls themselves, so that the checks know each lease. `work()` has a second subscription.
 */
import { text } from "../../../client/index.ts";
import { dueHeader } from "../../../model/records.ts";
import type { ReceivedRecord, ReceiveRecordsResponse } from "../../../wire/gen/tailrace/v1/consumer_pb.ts";
import { PushEvents, PushOrder } from "../../../wire/gen/tailrace/v1/push_pb.ts";
import type { Record } from "../../../wire/gen/tailrace/v1/record_pb.ts";
import type { App, Workload } from "../app.ts";
import { administratorHeader } from "../globals.ts";
import type { StreamLedger } from "../ledger.ts";
import { keepPolicy, setPolicy } from "../policy.ts";

const named = { stream: "pulled/*", group: "billing" };
const deadLetterStream = "unpulled";
/** This stream is deleted while it has a backlog. */
const doomed = { stream: "pulled/doomed", count: 40 };
const crashingOffset = 3n;
const deliveriesMax = 3;
const leaseMs = 3_000;
const inTime = { timeoutMs: 5_000 };

/** One record in one lease. */
interface Delivery {
  readonly offset: bigint;
  /** The stream and the offset. */
  readonly place: string;
  /** The records of one lane wait for each other. */
  readonly lane: string;
  readonly value: string;
  readonly isDelayed: boolean;
  readonly leaseId: bigint;
  readonly number: number;
  readonly isAlone: boolean;
  /** The lease certainly holds the record until then. 0 once the worker has begun to give it up. */
  heldUntilMs: number;
  outcome?: "processed" | "acknowledged" | "failed" | "rejected" | "undelivered";
}

export default {
  async prepare(app) {
    await setPolicy(app, [{ subject: "cert:admin", allow: ["view", "read"], streams: [named.stream] }]);
    await subscribe(app);
    const records = Array.from({ length: doomed.count }, () => ({ value: Buffer.from("doomed") }));
    await app.client.services.log.append({ stream: doomed.stream, records });
  },
  start(app) {
    const { client, ledger, random } = app;
    const close = () => client.stream("pulled/plain/closed").close();
    const plain = [app.feed("pulled/plain/open"), app.feed("pulled/plain/closed", { count: 12, after: close })];
    const streams = [...plain, app.feed("pulled/keyed", { hasKeys: true, count: 40 })];
    const workers = new Workers(app);
    for (let count = 0; count < 4; count++) workers.start();
    // A loss may remove the subscription or its dead-letter stream.
    app.supervise(async () => ledger.losses > 0 && (await subscribe(app)));
    app.repeat(10_000, async () => random.chance(0.5) && (await client.stream(doomed.stream).delete()));
    keepPolicy(app);
    intrude(app);
    const checkClients = useClients(app, plain);
    return async () => {
      await workers.check(streams);
      await checkClients();
    };
  },
} satisfies Workload;

function ordersStream({ world }: App): boolean {
  return world.randomFor("order of pulls").chance(0.6);
}

async function subscribe(app: App): Promise<void> {
  await app.client.stream(deadLetterStream).create();
  await app.client.services.push.setSubscription(
    {
      name: named.group,
      streams: named.stream,
      pull: true,
      order: ordersStream(app) ? PushOrder.STREAM : PushOrder.KEY,
      events: PushEvents.BOTH,
      from: { seconds: 0n },
      timeoutMs: leaseMs,
      deadLetterStream,
      deliveriesMax,
    },
    inTime,
  );
}

class Workers {
  readonly #app: App;
  readonly #deliveries: Delivery[] = [];
  /** A loss excuses it, and may be announced later. */
  #conflict: string | undefined;

  constructor(app: App) {
    this.#app = app;
  }

  start(): void {
    const app = this.#app;
    const { consumers } = app.cluster.connect(app.random).services;
    app.supervise(async () => {
      for (;;) {
        const [sentAtMs, receiveId] = [app.world.wallMs, BigInt(app.random.word() + 1)];
        const request = { ...named, receiveId, maxRecords: app.random.pick([1, 3, 10]), waitMs: 1_500 };
        const undo = () => app.attempt(() => consumers.releaseRecords({ ...named, receiveId }, inTime));
        const timeoutMs = this.#misbehaves(0.1) ? app.random.skewed(1, 500) : inTime.timeoutMs;
        const response = await consumers.receiveRecords(request, { timeoutMs: Math.ceil(timeoutMs) }).catch((error) => {
          undo().catch(app.world.fail);
          throw error;
        });
        const held = response.records.map((record) => this.#note(response, record));
        this.#hold(held, sentAtMs);
        if (held.length > 0) await this.#work(consumers, response, held);
      }
    });
  }

  #misbehaves(likelihood: number): boolean {
    return !this.#app.isQuiet && this.#app.random.chance(likelihood);
  }

  #note(response: ReceiveRecordsResponse, { record, offset, deliveries }: ReceivedRecord): Delivery {
    const { stream, leaseId, closeReason } = response;
    const place = `${stream}@${offset}`;
    const padded = textOf(record?.value);
    const ledger = closeReason === undefined ? this.#app.ledger.streams.get(stream) : undefined;
    const keyLane = record?.key === undefined ? place : `${stream} ${textOf(record.key)}`;
    const delivery = {
      offset,
      place,
      lane: ordersStream(this.#app) ? stream : keyLane,
      value: ledger?.saw(Number(offset), padded) ?? padded,
      isDelayed: headerOf(record, dueHeader) !== "",
      leaseId,
      number: deliveries,
      isAlone: response.alone && response.records.length === 1,
      heldUntilMs: 0,
    };
    this.#deliveries.push(delivery);
    return delivery;
  }

  /** A node has granted or extended a lease, on a request that was sent at this time. */
  #hold(held: readonly Delivery[], sentAtMs: number): void {
    const { wallMs } = this.#app.world;
    for (const one of held) {
      one.heldUntilMs = sentAtMs + leaseMs;
      const other = this.#deliveries.find(
        ({ lane, leaseId, heldUntilMs }) => heldUntilMs > wallMs && lane === one.lane && leaseId !== one.leaseId,
      );
      if (other && one.heldUntilMs > wallMs) this.#conflict ??= `${describe(one)}, and ${describe(other)}`;
    }
  }

  /** Processes a lease's records in order, up to the first failure. */
  async #work(
    consumers: App["client"]["services"]["consumers"],
    { streamId, leaseId }: ReceiveRecordsResponse,
    held: readonly Delivery[],
  ): Promise<void> {
    const { random, world } = this.#app;
    const request = (some: readonly Delivery[]) => ({
      ...named,
      streamId,
      leaseId,
      offsets: some.map(({ offset }) => offset),
    });
    if (this.#misbehaves(0.05)) return world.count("a worker died with a lease");
    // A stalled worker goes on as if it still had its lease.
    if (this.#misbehaves(0.15)) await world.sleep(random.between(leaseMs, 2 * leaseMs));
    for (let left = this.#misbehaves(0.15) ? random.between(1, 4) : 0; left > 0; left--) {
      const sentAtMs = world.wallMs;
      const { lostOffsets } = await consumers.extendLease(request(held), inTime);
      const kept = held.filter(({ offset }) => !lostOffsets.includes(offset));
      this.#hold(kept, sentAtMs);
      await world.sleep(leaseMs / 2);
    }
    for (const one of held) {
      await world.sleep(random.skewed(1, 200));
      if (one.offset === crashingOffset) return world.count("a record crashed its worker");
      one.outcome = this.#misbehaves(0.1) ? random.pick(["failed", "failed", "rejected"]) : "processed";
      if (one.outcome !== "processed") break;
    }
    const done = held.filter(({ outcome }) => outcome === "processed");
    const [failed, ...rest] = held.slice(done.length);
    for (const one of held) one.heldUntilMs = 0;
    for (const one of rest) one.outcome = "undelivered";
    const acknowledge = async () => {
      const { lostOffsets } = await consumers.acknowledgeRecords(request(done), inTime);
      for (const one of done) if (!lostOffsets.includes(one.offset)) one.outcome = "acknowledged";
      if (lostOffsets.length > 0) world.count("an acknowledgement came too late");
    };
    const failure = { delayMs: random.pick([0, 500]), dead: failed?.outcome === "rejected" };
    await Promise.all([
      done.length > 0 && acknowledge(),
      failed && consumers.releaseRecords({ ...request([failed]), ...failure }, inTime),
      rest.length > 0 && consumers.releaseRecords({ ...request(rest), undelivered: true }, inTime),
    ]);
  }

  async check(streams: readonly StreamLedger[]): Promise<void> {
    const app = this.#app;
    const { client, ledger } = app;
    const get = async () => (await client.services.push.getSubscription({ name: named.group }, inTime)).subscription;
    const processed = () => this.#deliveries.filter(isProcessed);
    let letters: Record[] = [];
    await app.eventually("the workers of a pattern skip a record", async () => {
      const { lag, delayed, reason } = (await get()) ?? {};
      const { batches } = await client.services.log.read({ stream: deadLetterStream }, inTime);
      letters = batches.flatMap(({ records }) => records);
      // A loss may take the dead letter of any record that was delivered.
      const done = ledger.losses > 0 ? this.#deliveries : processed();
      const values = new Set([...done.map(({ value }) => value), ...letters.map(({ value }) => unpadded(value))]);
      const missing = streams.flatMap(({ final }) => final.values).find((value) => !values.has(value));
      return missing ?? (lag === 0n && delayed === 0n ? undefined : `lag ${lag}, delayed ${delayed}. ${reason}`);
    });
    if (ledger.losses > 0) return;
    if (this.#conflict) throw new Error(`two live leases hold one record, key or stream\n  ${this.#conflict}`);
    const dead = new Set(letters.map((letter) => this.#checkDeadLetter(letter)));
    this.#checkOrder(this.#deliveries.filter(({ place, isDelayed }) => !dead.has(place) && !isDelayed));
    const finished = new Set([...processed().map(({ place }) => place), ...dead]);
    if (!finished.has(`pulled/plain/closed@${streams[1]?.final.values.length}`)) throw new Error("a close is skipped");

    const countDoomed = (places: Iterable<string>) =>
      [...new Set(places)].filter((place) => place.startsWith(doomed.stream)).length;
    const acknowledged = this.#deliveries.filter(({ outcome }) => outcome === "acknowledged");
    const least = doomed.count - countDoomed(finished);
    const most = doomed.count - countDoomed(acknowledged.map(({ place }) => place));
    await app.eventually("the records of a deleted stream are miscounted", async () => {
      const { deleted = 0n, uncountedLosses = 0 } = (await get()) ?? {};
      if (deleted > 0n) app.world.count("a pattern's records were counted as deleted");
      const isRight = deleted <= most && (deleted >= least || uncountedLosses > 0);
      return isRight ? undefined : `${deleted}, instead of ${least} to ${most}`;
    });
  }

  /** The last delivery has failed, or has had no other record that could crash its worker. Returns the place. */
  #checkDeadLetter(letter: Record): string {
    const place = `${headerOf(letter, "tailrace-stream")}@${headerOf(letter, "tailrace-offset")}`;
    const number = Number(headerOf(letter, "tailrace-deliveries"));
    const own = this.#deliveries.filter((one) => one.place === place);
    this.#app.world.count("a pattern's record became a dead letter");
    if (own.some(({ outcome }) => outcome === "rejected")) return place;
    const last = own.filter((one) => one.number === number && one.outcome !== "undelivered");
    const isOwnFault = last.length === 0 || last.some(({ isAlone, outcome }) => isAlone || outcome === "failed");
    if (isOwnFault && number >= deliveriesMax) return place;
    throw new Error(`a record is a dead letter without a failure of its own\n  ${own.map(describe).join("\n  ")}`);
  }

  /** A stalled worker may act at any time. So lease ids, which grow within a stream, stand for the time. */
  #checkOrder(deliveries: readonly Delivery[]): void {
    const byLease = deliveries.toSorted((a, b) => Number(a.leaseId - b.leaseId));
    const ends = [
      { what: "processed", some: byLease.filter(isProcessed).reverse() },
      { what: "repeated", some: byLease.filter(({ place }) => !place.startsWith(doomed.stream)) },
    ];
    for (const { what, some } of ends) {
      const lanes = new Map<string, Delivery>();
      // The first lease that processed each record, or the last one that had it.
      const ofRecords = [...new Map(some.map((one) => [one.place, one])).values()];
      for (const one of ofRecords.sort((a, b) => Number(a.offset - b.offset))) {
        const earlier = lanes.get(one.lane);
        if (earlier && earlier.leaseId > one.leaseId)
          throw new Error(`a record is ${what} after a later one\n  ${describe(earlier)}, and ${describe(one)}`);
        lanes.set(one.lane, one);
      }
    }
  }
}

/** Calls with tokens that may only view the pattern, or read only a part of it. */
function intrude(app: App): void {
  const { access } = app.client.services;
  app.repeat(8_000, async () => {
    const grant = app.random.pick([
      { allow: ["view"], streams: [named.stream] },
      { allow: ["read"], streams: ["pulled/plain/*"] },
    ]);
    const { token } = await access.createToken(grant, { ...inTime, headers: { [administratorHeader]: "yes" } });
    const options = { ...inTime, headers: { authorization: `Bearer ${token}` } };
    try {
      await app.atAnyNode(({ services }) => services.consumers.receiveRecords(named, options));
    } catch (error) {
      if (app.tolerate(error).reason === "DENIED") app.world.count("a worker without read was rejected");
      return;
    }
    throw new Error(`a caller without read on the pattern is served\n  ${JSON.stringify(grant)}`);
  });
}

/** Two clients run `work()` without dead letters, so no handler may start before all earlier ones have succeeded. */
function useClients(app: App, streams: readonly StreamLedger[]): () => Promise<void> {
  const done = new Set<string>();
  const ends = new Map<string, number>();
  let early: string | undefined;
  const handle = async ({ stream, offset, value }: { stream: string; offset: number; value: string }) => {
    const seen = app.ledger.streams.get(stream)?.saw(offset, value) ?? "";
    if (offset > (ends.get(stream) ?? 0)) early ??= `${stream}@${offset}`;
    await app.world.sleep(app.random.skewed(1, 500));
    if (!app.isQuiet && app.random.chance(0.1)) throw new Error("the handler fails");
    ends.set(stream, Math.max(ends.get(stream) ?? 0, offset + 1));
    done.add(seen);
  };
  const options = { order: "stream", codec: text, leaseMs, retryDelayMs: 300, onError: () => {} } as const;
  for (const client of [app.client, app.cluster.connect(app.random)])
    app.supervise(() => client.work("pulled/plain/*", "shipping", handle, options));
  return async () => {
    for (const stream of streams) await app.consumed("work() on a pattern", stream, done);
    if (early && app.ledger.losses === 0) throw new Error(`work() starts a record before its turn\n  ${early}`);
  };
}

function isProcessed({ outcome }: Delivery): boolean {
  return outcome === "processed" || outcome === "acknowledged";
}

function describe({ place, leaseId, number, isAlone, outcome }: Delivery): string {
  return `${place} in lease ${leaseId} (delivery ${number}${isAlone ? ", alone" : ""}, ${outcome ?? "no outcome"})`;
}

function headerOf(record: Record | undefined, name: string): string {
  return textOf(record?.headers.find((header) => header.name === name)?.value);
}

function unpadded(value: Uint8Array): string {
  return textOf(value).replace(/\.+$/, "");
}

function textOf(bytes: Uint8Array | undefined): string {
  return new TextDecoder().decode(bytes);
}
