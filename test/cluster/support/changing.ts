/**
 * Changes the state of streams during faults: trims, retention, settings, fences, creations and deletions, each through
 * any node that responds. At the end, every acknowledged change must be in effect on all nodes.
 * @module
 */
import assert from "node:assert/strict";
import * as crypto from "node:crypto";
import { Code } from "@connectrpc/connect";
import { present } from "../../../src/base/assert.ts";
import { producerMessage } from "../../../src/client/append/append.ts";
import type { TailraceClient } from "../../../src/client/common/client.ts";
import { type RequestError, toRequestError } from "../../../src/client/common/errors.ts";
import { backoffMs } from "../../../src/client/common/retry.ts";
import { atOffset } from "../../../src/client/read/reader.ts";
import { Reason } from "../../../src/wire/gen/tailrace/v1/error_pb.ts";
import { Form } from "../../../src/wire/gen/tailrace/v1/log_pb.ts";
import type { ClusterNode } from "../../support/cluster-node.ts";
import type { Seeded } from "../../support/seeded.ts";
import { connect, type Protocol, protocols, seen } from "./cluster-client.ts";
import { agreed } from "./judge.ts";

/** The stream for trims and retention. Its records are large, so that segments are deleted during the faults. */
const kept = "changing/kept";
/** The stream that is fenced repeatedly. */
const fenced = "changing/fenced";
/** Streams that are created and deleted again. */
const briefly = "changing/brief/";
const requestMaxMs = 2_000;
const valueBytes = { least: 20_000, most: 120_000 };
const restMs = { least: 20, most: 200 };
/** The maximum number of records that remain after an explicit trim. */
const leftMax = 30;

interface Written {
  readonly writer: number;
  readonly number: number;
}

/** Sends requests to one node until a request fails, then moves on to the next node. */
class Caller {
  readonly #protocol: Protocol;
  readonly #nodes: readonly ClusterNode[];
  #at: number;
  #connection: ReturnType<typeof connect> | undefined;

  constructor(number: number, nodes: readonly ClusterNode[]) {
    this.#protocol = present(protocols[number % protocols.length], "there are protocols");
    this.#nodes = nodes;
    this.#at = number % nodes.length;
  }

  /** @throws {RequestError} */
  async call<T>(ask: (client: TailraceClient, options: { timeoutMs: number }) => Promise<T>): Promise<T> {
    const node = present(this.#nodes[this.#at], "a cluster has nodes");
    this.#connection ??= connect(this.#protocol, node.url);
    try {
      return await ask(this.#connection.client, { timeoutMs: requestMaxMs });
    } catch (error) {
      const failure = toRequestError(error);
      if (failure.isWorthATry || failure.code === Code.DeadlineExceeded) {
        this.close();
        this.#at = (this.#at + 1) % this.#nodes.length;
      }
      throw failure;
    }
  }

  close(): void {
    this.#connection?.close();
    this.#connection = undefined;
  }
}

export class Changing {
  readonly #nodes: readonly ClusterNode[];
  readonly #random: Seeded;
  readonly #running: Promise<void>[] = [];
  readonly #counts = new Map<string, number>();
  #isStopping = false;
  #callers = 0;
  /** Acknowledged records of `kept`, by their offsets. */
  readonly #written = new Map<number, Written>();
  #end = 0;
  #trimmed = 0;
  #settingsVersion = 1;
  #lastToken = "";
  /** Fence tokens that may be in effect: the newest may not have been acknowledged yet. */
  #tokens: readonly string[] = [];
  /** Ids of the streams whose deletion was acknowledged. */
  readonly #deleted = new Set<bigint>();

  private constructor(nodes: readonly ClusterNode[], random: Seeded) {
    this.#nodes = nodes;
    this.#random = random;
  }

  /** Creates the streams and starts changing them. */
  static async start(nodes: readonly ClusterNode[], random: Seeded): Promise<Changing> {
    const changing = new Changing(nodes, random);
    const settings = { segmentMaxBytes: 1n << 20n, retentionBytes: 1n << 22n };
    const caller = changing.#caller();
    await changing.#until(caller, "create", (client, options) =>
      client.streams.createStream({ name: kept, settings }, options),
    );
    await changing.#until(caller, "create", (client, options) =>
      client.streams.createStream({ name: fenced }, options),
    );
    caller.close();
    for (const loop of [
      changing.#write,
      changing.#write,
      changing.#trim,
      changing.#set,
      changing.#fence,
      changing.#brief,
    ]) {
      const running = loop.call(changing, changing.#caller());
      // The error is thrown when the changes are stopped.
      running.catch(() => {});
      changing.#running.push(running);
    }
    return changing;
  }

  /** Tells all workers to stop, without waiting for them. */
  abandon(): void {
    this.#isStopping = true;
  }

  /** Stops the changes, and checks that every node reflects all acknowledged changes. */
  async judge(): Promise<void> {
    this.#isStopping = true;
    await Promise.all(this.#running);
    for (const name of ["_meta", kept, fenced]) await agreed(this.#nodes, name);
    for (const node of this.#nodes) await this.#judgeAt(node);
    const summary = [...this.#counts].sort().map(([what, count]) => `${what} ${count}`);
    console.log(`${summary.join(", ")}; ${kept} begins at ${this.#trimmed} or later`);
  }

  #caller(): Caller {
    return new Caller(this.#callers++, this.#nodes);
  }

  /**
   * Retries a call until it succeeds or is rejected because of the stream's state. Returns undefined if the test stops
   * first.
   */
  async #until<T>(
    caller: Caller,
    what: string,
    ask: (client: TailraceClient, options: { timeoutMs: number }) => Promise<T>,
  ): Promise<T | RequestError | undefined> {
    for (let tries = 0; !this.#isStopping; tries++) {
      try {
        const answer = await caller.call(ask);
        this.#counts.set(what, (this.#counts.get(what) ?? 0) + 1);
        return answer;
      } catch (error) {
        const failure = toRequestError(error);
        // Requests other than appends don't report their outcome, and can be sent again.
        if (!failure.isWorthATry && failure.code !== Code.DeadlineExceeded) return failure;
        await sleep(backoffMs(tries));
      }
    }
    return undefined;
  }

  async #write(caller: Caller): Promise<void> {
    const writer = this.#running.length;
    const id = Uint8Array.from(crypto.randomBytes(16));
    for (let number = 0; !this.#isStopping; number++) {
      const value = new Uint8Array(this.#random.between(valueBytes.least, valueBytes.most)).fill(0x20);
      value.set(new TextEncoder().encode(JSON.stringify({ writer, number })));
      const producer = producerMessage({ id, epoch: 0 }, number);
      const answer = await this.#until(caller, "append", ({ log }, options) =>
        log.append({ stream: kept, records: [{ value }], producer }, options),
      );
      if (answer === undefined) return;
      if (answer instanceof Error) throw answer;
      // The receipt of a duplicate may lack its offset if the batch was trimmed meanwhile.
      if (answer.startOffset !== undefined) this.#written.set(Number(answer.startOffset), { writer, number });
      this.#end = Math.max(this.#end, Number(answer.nextOffset ?? 0n));
      await this.#rest();
    }
  }

  async #trim(caller: Caller): Promise<void> {
    while (!this.#isStopping) {
      const logStart = BigInt(Math.max(0, this.#end - this.#random.between(0, leftMax)));
      const answer = await this.#until(caller, "trim", ({ streams }, options) =>
        streams.trimStream({ name: kept, logStart }, options),
      );
      if (answer === undefined) return;
      if (answer instanceof Error) throw answer;
      assert.ok(answer.logStart >= logStart, `a trim to ${logStart} returned log start ${answer.logStart}`);
      this.#trimmed = Math.max(this.#trimmed, Number(answer.logStart));
      await this.#rest(10);
    }
  }

  async #set(caller: Caller): Promise<void> {
    for (let i = 1; !this.#isStopping; i++) {
      const retentionBytes = BigInt((1 << 20) + i);
      const expectedSettingsVersion = BigInt(this.#settingsVersion);
      const request = { name: kept, settings: { retentionBytes }, expectedSettingsVersion };
      const answer = await this.#until(caller, "set", ({ streams }, options) => streams.updateStream(request, options));
      if (answer === undefined) return;
      const now = answer instanceof Error ? answer.detail : answer.stream;
      if (answer instanceof Error && answer.detail?.reason !== Reason.SETTINGS_CHANGED) throw answer;
      // A rejection means that an unacknowledged try succeeded. The state is never older than what was acknowledged.
      const version = Number(now?.settingsVersion ?? 0n);
      assert.ok(version > this.#settingsVersion, `settings version ${version} is not above ${this.#settingsVersion}`);
      this.#settingsVersion = version;
      await this.#rest(5);
    }
  }

  async #fence(caller: Caller): Promise<void> {
    for (let i = 1; !this.#isStopping; i++) {
      const [last, next] = [this.#lastToken, `token ${i}`];
      this.#tokens = [last, next];
      const taken = await this.#until(caller, "fence", ({ log }, options) =>
        log.fence({ stream: fenced, token: bytesOf(next) }, options),
      );
      if (taken === undefined) return;
      if (taken instanceof Error) throw taken;
      this.#lastToken = next;
      this.#tokens = [next];
      const append = (fence: string) => async () =>
        await this.#until(caller, `append under ${fence === last ? "the last" : "the"} token`, ({ log }, options) =>
          log.append({ stream: fenced, records: [{ value: bytesOf(fence) }], fence: bytesOf(fence) }, options),
        );
      const rejected = await append(last)();
      if (rejected === undefined) return;
      assert.ok(
        rejected instanceof Error && rejected.conflict?.kind === "fenced",
        `fence ${next} accepted token ${last}`,
      );
      const own = await append(next)();
      if (own === undefined) return;
      if (own instanceof Error) throw own;
      assert.ok((own.startOffset ?? 0n) >= taken.nextOffset, `${next} begins at ${taken.nextOffset}`);
      await this.#rest();
    }
  }

  async #brief(caller: Caller): Promise<void> {
    for (let i = 0; !this.#isStopping; i++) {
      const name = `${briefly}${i}`;
      const made = await this.#until(caller, "create", ({ streams }, options) =>
        streams.createStream({ name }, options),
      );
      if (made instanceof Error) throw made;
      const answer = await this.#until(caller, "append briefly", ({ log }, options) =>
        log.append({ stream: name, records: [{ value: bytesOf(name) }] }, options),
      );
      if (answer instanceof Error) throw answer;
      const deleted = await this.#until(caller, "delete", ({ streams }, options) =>
        streams.deleteStream({ name }, options),
      );
      if (made === undefined || answer === undefined || deleted === undefined) return;
      // An unacknowledged try may have succeeded.
      if (deleted instanceof Error && deleted.detail?.reason !== Reason.STREAM_NOT_FOUND) throw deleted;
      // A creation or an append that has timed out may still create the name again, but with another id.
      this.#deleted.add(present(made.stream, "a creation returns the stream").id).add(answer.streamId);
      await this.#rest(5);
    }
  }

  async #judgeAt(node: ClusterNode): Promise<void> {
    const { client, close } = connect("gRPC", node.url);
    try {
      const { stream } = await client.streams.getStream({ name: kept });
      assert.ok(stream);
      assert.ok(stream.logStart >= this.#trimmed, `${node.id}: a trim to ${this.#trimmed} was rolled back`);
      assert.ok(stream.settingsVersion >= this.#settingsVersion, `${node.id}: settings were rolled back`);
      await this.#judgeRecords(client, stream, node.id);
      const { fence } = (await client.streams.getStream({ name: fenced })).stream ?? {};
      const token = new TextDecoder().decode(fence);
      assert.ok(this.#tokens.includes(token), `${node.id}: the fence is ${token}, not ${this.#tokens.join(" or ")}`);
      const { streams } = await client.streams.listStreams({ prefix: briefly, pageSize: 1000 });
      const left = streams.filter(({ id }) => this.#deleted.has(id)).map(({ name }) => name);
      assert.deepEqual(left, [], `${node.id} has streams that were deleted`);
    } finally {
      close();
    }
  }

  /**
   * Checks that every acknowledged record from the log start on exists, and that each writer's records are in order.
   */
  async #judgeRecords(
    { log }: TailraceClient,
    { logStart, highWatermark }: { logStart: bigint; highWatermark: bigint },
    node: string,
  ): Promise<void> {
    const found = new Map<number, Written>();
    for (let next = logStart; next < highWatermark;) {
      const answer = await log.read({ stream: kept, start: { at: atOffset(Number(next)) }, form: Form.PAYLOAD });
      for (const batch of answer.batches) {
        const { baseOffset, value } = seen(batch);
        found.set(baseOffset, JSON.parse(value));
      }
      next = answer.nextOffset;
    }
    const missing = [...this.#written].filter(([offset]) => offset >= logStart && !found.has(offset));
    assert.deepEqual(missing, [], `${node} lacks acknowledged records`);
    const newest = new Map<number, number>();
    for (const [offset, { writer, number }] of [...found].sort(([a], [b]) => a - b)) {
      const before = newest.get(writer);
      assert.ok(before === undefined || number === before + 1, `${node}: ${writer} has ${number} after ${before}`);
      newest.set(writer, number);
      const acknowledged = this.#written.get(offset);
      if (acknowledged) assert.deepEqual({ writer, number }, acknowledged, `${node} at ${offset}`);
    }
  }

  #rest(times = 1): Promise<void> {
    return sleep(times * this.#random.between(restMs.least, restMs.most));
  }
}

function bytesOf(text: string): Uint8Array {
  return new TextEncoder().encode(text);
}

function sleep(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}
