/**
 * Continues the trace of an append on the followers, without involving the log or the Raft core. The leader remembers
 * the positions of traced batches, and adds a batch's trace context to each message that carries the batch.
 * @module
 */
import { type SpanContext, SpanKind } from "@opentelemetry/api";
import { parseTraceparent } from "../base/traceparent.ts";
import type { Clock } from "../host/clock.ts";
import type {
  BatchTrace,
  FollowerTraces,
  ReplicationTraces,
  SentBatch,
  TracedPosition,
  WriteTrace,
} from "../model/trace.ts";
import { positionAttributes, type RecordedSpan, type Recorder, remoteParent } from "./span.ts";

/**
 * Maximum number of traced batches in each of these sets: batches appended as a leader, batches received as a follower,
 * and batches sent in one replication session with a follower.
 */
const batchesMax = 1_024;
/**
 * A follower that fetches a batch more than this long after the append is catching up. Such a fetch is left out of the
 * append's trace.
 */
const fetchMaxMs = 60_000;

interface Appended {
  readonly position: TracedPosition;
  readonly span: SpanContext;
  readonly atMs: number;
}

export class Replication implements ReplicationTraces {
  readonly #recorder: Recorder;
  readonly #clock: Clock;
  readonly #appended = new RecentBatches<Appended>();
  readonly #received = new RecentBatches<RecordedSpan>();

  constructor(recorder: Recorder, clock: Clock) {
    this.#recorder = recorder;
    this.#clock = clock;
  }

  /** Called on the leader when a traced batch has been assigned its position in the log. */
  appended(group: number, position: TracedPosition, span: SpanContext): void {
    this.#appended.add(group, position.index, { position, span, atMs: this.#clock.monotonicMs() });
  }

  follower(peer: string): FollowerTraces {
    const sent = new RecentBatches<RecordedSpan>();
    return {
      sending: (group, batches) => {
        const known = this.#appended.of(group);
        if (known === undefined) return undefined;
        let traces: BatchTrace[] | undefined;
        for (const batch of batches) {
          const appended = known.get(batch.index);
          const span = appended && this.#send(peer, group, batch, appended);
          if (span === undefined) continue;
          sent.add(group, batch.index, span)?.end("the follower has not acknowledged the batch");
          traces ??= [];
          traces.push({ index: batch.index, traceparent: span.traceparent });
        }
        return traces;
      },
      acknowledged(group, end) {
        const waiting = sent.of(group);
        if (waiting === undefined) return;
        for (const index of waiting.keys()) if (index < end) sent.take(group, index)?.end();
      },
      sessionEnded() {
        for (const span of sent.takeAll()) span.end("the session with the follower ended");
      },
    };
  }

  received(peer: string, group: number, { index, traceparent }: BatchTrace, bytes: number): void {
    const parent = parseTraceparent(traceparent);
    const span = parent && this.#recorder.begin("replica.fetch", SpanKind.SERVER, remoteParent(parent));
    if (span === undefined) return;
    span.set({ "tailrace.peer": peer, "tailrace.stream_id": group, "tailrace.bytes": bytes });
    // If the batch is never written to the log, this span never ends, and so is not exported.
    this.#received.add(group, index, span);
  }

  take(group: number, index: number): WriteTrace | undefined {
    const span = this.#received.take(group, index);
    if (span === undefined) return undefined;
    return {
      queued: () => span.queued(),
      writing(_, position) {
        span.set(positionAttributes(position));
        span.beginWrite(position);
      },
      syncing: () => span.syncing(),
      durable: () => span.end(),
    };
  }

  #send(peer: string, group: number, batch: SentBatch, { position, span, atMs }: Appended): RecordedSpan | undefined {
    // Another leader may have replaced the batch.
    if (position.term !== batch.term || this.#clock.monotonicMs() - atMs > fetchMaxMs) return undefined;
    const sending = this.#recorder.begin("replica.send", SpanKind.CLIENT, span);
    sending?.set({ "tailrace.peer": peer, "tailrace.stream_id": group, "tailrace.bytes": batch.bytes.length });
    sending?.set(positionAttributes(position));
    return sending;
  }
}

/**
 * Holds at most `batchesMax` values, by group and index. Lookups allocate nothing, because there is a lookup for every
 * replicated batch.
 */
class RecentBatches<Value> {
  readonly #groups = new Map<number, Map<number, Value>>();
  #count = 0;

  of(group: number): ReadonlyMap<number, Value> | undefined {
    return this.#groups.get(group);
  }

  /**
   * Adds a value, and returns the value that it evicts, if any: the previous value for the same batch or, at the limit,
   * the oldest value of the group that has been idle longest.
   */
  add(group: number, index: number, value: Value): Value | undefined {
    const dropped = this.take(group, index) ?? (this.#count < batchesMax ? undefined : this.#takeOldest());
    const values = this.#groups.get(group) ?? new Map<number, Value>();
    this.#groups.delete(group);
    this.#groups.set(group, values.set(index, value));
    this.#count += 1;
    return dropped;
  }

  take(group: number, index: number): Value | undefined {
    const values = this.#groups.get(group);
    const value = values?.get(index);
    if (values === undefined || value === undefined) return undefined;
    values.delete(index);
    if (values.size === 0) this.#groups.delete(group);
    this.#count -= 1;
    return value;
  }

  takeAll(): Value[] {
    const all = [...this.#groups.values()].flatMap((values) => [...values.values()]);
    this.#groups.clear();
    this.#count = 0;
    return all;
  }

  #takeOldest(): Value | undefined {
    for (const [group, values] of this.#groups) for (const index of values.keys()) return this.take(group, index);
    return undefined;
  }
}
