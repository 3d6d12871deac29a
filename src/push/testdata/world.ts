/**
 * A sender on real streams and groups in memory, in virtual time, with a scripted endpoint.
 * @module
 */
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { ManualClock } from "../../../test/support/manual-clock.ts";
import { MemoryFolder } from "../../../test/support/memory-folder.ts";
import { streamsOf } from "../../../test/support/streams.ts";
import { present } from "../../base/assert.ts";
import { ConsumerLog, clientIdOf } from "../../consumer/consumer-log.ts";
import { ConsumerGroups } from "../../consumer/groups.ts";
import { systemRandom } from "../../host/random.ts";
import type { CloseReason } from "../../model/close-reason.ts";
import { TailraceError } from "../../model/errors.ts";
import { defaultLimits } from "../../model/limits.ts";
import { coversStream } from "../../model/stream-pattern.ts";
import type { LocalStream } from "../../stream/local-stream.ts";
import type { LocalStreams } from "../../stream/local-streams.ts";
import { SubscriptionStateSchema } from "../../wire/gen/tailrace/v1/push_pb.ts";
import { RecordsSchema } from "../../wire/gen/tailrace/v1/record_pb.ts";
import { type SubscriptionSettings, withSettings } from "../changes.ts";
import { PushMemory } from "../memory.ts";
import { Sender } from "../sender.ts";
import { type Subscription, Subscriptions } from "../subscriptions.ts";
import type { Post, PostOutcome, PushKeys, SenderContext, StreamEnd } from "../types.ts";

export interface Request {
  readonly subscription: string;
  readonly stream: string;
  readonly values: readonly string[];
  readonly id: string;
  readonly atMs: number;
  readonly post: Post;
}

/** A status, another outcome, or "hang" for no response until the deadline. */
export type Reply = number | PostOutcome | "hang";

export const refused: PostOutcome = { kind: "unreachable", why: "the connection was refused" };

/** Seals nothing: the first byte names the key. */
export function keysOf(first: number, ...others: number[]): PushKeys {
  return {
    fingerprints: [String(first), ...others.map(String)],
    seal: (plain) => Uint8Array.of(first, ...plain),
    open: (sealed) => ([first, ...others].includes(sealed[0] ?? -1) ? sealed.subarray(1) : undefined),
    isCurrent: (sealed) => sealed[0] === first,
  };
}

export class World {
  readonly clock: ManualClock;
  readonly folder: MemoryFolder;
  readonly streams: LocalStreams;
  readonly log: LocalStream;
  readonly requests: Request[] = [];
  /** The values of the requests that got a 2xx. */
  readonly delivered: string[] = [];
  reply: (request: Request) => Reply | Promise<Reply> = () => 200;
  /** Patterns that owners may not use. */
  readonly denied: string[] = [];
  readonly owners = {
    changes: 0,
    clientOf: ({ name }: { readonly name: string }) => clientIdOf(name),
    confirm: async () => {},
    whyNot: (_owner: unknown, operation: string, stream: string) =>
      this.denied.some((pattern) => coversStream(pattern, stream))
        ? { what: `The owner may not ${operation} ${stream}`, why: "no rule", todo: "Allow it" }
        : undefined,
  };
  /** How often the sender has looked for a stream. */
  lookups = 0;
  inFlight = 0;
  mostInFlight = 0;
  sender!: Sender;
  context!: SenderContext;
  readonly #ends = new Map<number, StreamEnd>();
  readonly #watches = new Set<(end: StreamEnd) => void>();
  #ids = 0;

  private constructor(clock: ManualClock, folder: MemoryFolder, streams: LocalStreams, log: LocalStream) {
    this.clock = clock;
    this.folder = folder;
    this.streams = streams;
    this.log = log;
  }

  static async start(): Promise<World> {
    const clock = new ManualClock(10_000_000);
    const folder = new MemoryFolder();
    const streams = await streamsOf(folder, { clock });
    // Tests pass whole days, and this would check for an outage four times a second.
    streams.outages.stop();
    const world = new World(clock, folder, streams, await streams.cursors());
    await world.takeOver();
    return world;
  }

  /** Starts a sender that knows only the stored state. The previous one stores and sends nothing more. */
  async takeOver(other: Partial<SenderContext> = {}, keys = keysOf(1)): Promise<void> {
    const { clock, streams, log, owners } = this;
    this.sender?.stop();
    await this.pass(1);
    const consumers = new ConsumerLog({
      random: systemRandom,
      limits: defaultLimits,
      clock,
      isDeleted: (id) => streams.isDeleted(id),
      nameOf: (id) => streams.nameOf(id),
    });
    const outbound = { check: async () => {}, post: (post: Post) => this.#post(post), close() {} };
    this.context = {
      log,
      clock,
      owners,
      memory: new PushMemory({ clock }),
      maySend: () => true,
      clusterId: "one",
      nodeId: "n1",
      groups: new ConsumerGroups(consumers, clock, "push"),
      streams: {
        find: (name, id) => {
          this.lookups++;
          return streams.find(name, id);
        },
        isDeleted: (id) => streams.isDeleted(id),
        onChange: (listener) => streams.onChange(listener),
      },
      watchEnds: ({ patterns }, listener) => {
        const watch = (end: StreamEnd) => patterns.some((each) => coversStream(each, end.name)) && listener([end]);
        this.#watches.add(watch);
        queueMicrotask(() => this.#watches.has(watch) && [...this.#ends.values()].map(watch));
        return () => this.#watches.delete(watch);
      },
      local: streams,
      access: { keys, outbound },
      pairsMax: 200_000,
      useFeature: async () => {},
      checkKey: async () => {},
      nowMicros: () => clock.nowMicros(),
      random: () => 0,
      failed(error) {
        if (!(error instanceof TailraceError)) throw error;
      },
      ...other,
    };
    this.sender = new Sender(this.context, new Subscriptions(consumers));
    await this.#run(this.sender.start());
  }

  /** By default, a new subscription delivers all records of `orders/*`. */
  set(name: string, given: Partial<SubscriptionSettings> = {}, isShown = (_streams: string) => true): Promise<void> {
    const defaults = this.sender.find(name) ? {} : { streams: "orders/*", url: "https://example.com/", fromMicros: 0 };
    const settings = { name, ...defaults, ...given } as SubscriptionSettings;
    const context = {
      keys: present(this.context.access, "push is on").keys,
      clusterId: this.context.clusterId,
      nowMicros: this.clock.nowMicros() + ++this.#ids,
      freshSecret: new Uint8Array(32),
    };
    const owner = { name: "cert:ana", roles: [], isAdministrator: false };
    const change = (known: Subscription | undefined) => withSettings(known, settings, owner, context).subscription;
    return this.#run(this.sender.change(name, change, { retries: true, isShown }));
  }

  change(name: string, fields: Partial<Subscription> | undefined, retries = false): Promise<void> {
    return this.#run(this.sender.change(name, (known) => known && fields && { ...known, ...fields }, { retries }));
  }

  /** A value such as `a:1` has the key `a`. Resolves with the append time. */
  async append(name: string, ...values: string[]): Promise<number> {
    const records = values.map((value) => ({
      value: Buffer.from(value),
      key: value.includes(":") ? Buffer.from(value.slice(0, value.indexOf(":"))) : undefined,
      // A value that ends with `@5000` is due in 5,000 ms.
      headers: value
        .split("@")
        .slice(1)
        .map((delayMs) => {
          const due = new Date(this.clock.nowMicros() / 1000 + Number(delayMs));
          return { name: "tailrace-due", value: Buffer.from(due.toISOString()) };
        }),
    }));
    const stream = await this.streams.getForAppend(name);
    const receipt = await stream.append(toBinary(RecordsSchema, create(RecordsSchema, { records })));
    const end = {
      streamId: stream.id,
      name,
      endOffset: receipt.nextOffset,
      appendTimeMicros: receipt.appendTimeMicros,
    };
    this.#ends.set(stream.id, end);
    for (const watch of this.#watches) watch(end);
    await this.pass(0);
    return receipt.appendTimeMicros;
  }

  /** Reports the close with a later time, as a node does after an election. */
  async close(name: string, closeReason: CloseReason = "done"): Promise<void> {
    const stream = await this.streams.getForAppend(name);
    if (!stream.closed) await stream.append(new Uint8Array(), { close: closeReason });
    const appendTimeMicros = Number.MAX_SAFE_INTEGER;
    const end = { streamId: stream.id, name, endOffset: stream.highWatermark, appendTimeMicros, closeReason };
    this.#ends.set(stream.id, end);
    for (const watch of this.#watches) watch(end);
    await this.pass(0);
  }

  async records(name: string): Promise<{ value: string; headers: string[] }[]> {
    const { batches } = await this.streams.get(name).read({ startOffset: 0, maxBytes: 1 << 20, controlBatches: false });
    const text = (bytes: Uint8Array) => Buffer.from(bytes).toString();
    return batches
      .flatMap(({ batch }) => fromBinary(RecordsSchema, batch.payload).records)
      .map(({ value, headers }) => ({ value: text(value), headers: headers.map((h) => `${h.name}=${text(h.value)}`) }));
  }

  async groups() {
    const all = { after: "", limit: Number.POSITIVE_INFINITY, isShown: () => true };
    return (await this.#run(this.context.groups.list(this.log, all))).items;
  }

  status(name: string) {
    const { status } = present(this.sender.report(name), "the subscription exists");
    return { ...status, state: SubscriptionStateSchema.value[status.state]?.localName, lag: Number(status.lag) };
  }

  /** Advances the time, and lets the sender finish all work that needs no more time. */
  async pass(ms: number): Promise<void> {
    await this.clock.pass(ms);
    for (let quiet = 0, last = ""; quiet < 10; quiet++) {
      await this.clock.pass(0);
      await new Promise((resolve) => setImmediate(resolve));
      const now = `${this.log.highWatermark} ${this.requests.length} ${this.lookups} ${this.clock.started}`;
      if (now !== last) quiet = 0;
      last = now;
    }
  }

  async #run<T>(work: Promise<T>): Promise<T> {
    return (await Promise.all([work, this.pass(0)]))[0];
  }

  async #post(post: Post): Promise<PostOutcome> {
    const { subscription, stream, records, closed } = JSON.parse(Buffer.from(post.body).toString());
    const values = records.map(({ value }: { value: string }) => value);
    if (closed) values.push(`${closed.reason} at ${closed.endOffset}`);
    const id = post.headers["webhook-id"] ?? "";
    const request = { subscription, stream, values, id, atMs: this.clock.monotonicMs(), post };
    this.requests.push(request);
    this.mostInFlight = Math.max(this.mostInFlight, ++this.inFlight);
    const reply = await this.reply(request);
    if (reply === "hang") {
      await new Promise<void>((end) => {
        this.clock.after(post.deadlineMs - request.atMs, end);
        post.signal?.addEventListener("abort", () => end());
      });
    }
    this.inFlight--;
    if (reply === "hang") return { kind: "unanswered", why: "the endpoint didn't respond in time" };
    if (typeof reply !== "number") return reply;
    if (reply < 300) this.delivered.push(...values);
    return { kind: "response", status: reply, retryAfterMs: undefined };
  }
}
