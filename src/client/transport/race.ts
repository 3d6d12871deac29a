/**
 * Races a call against its copies. The first try stays open, because it may just be slow, so a wrong verdict cuts off
 * no transfer. `repeats.ts` says which calls may be copied, and `health.ts` when.
 * @module
 */
import { Code, ConnectError } from "@connectrpc/connect";
import type { AppendRequest, TailResponse } from "../../wire/gen/tailrace/v1/log_pb.ts";
import {
  hasTooManyOpen,
  isAboutRecords,
  marked,
  RequestError,
  SilenceError,
  toRequestError,
} from "../common/errors.ts";
import { silenceMaxMs } from "../common/retry.ts";
import { isWorkerd } from "../common/sharing.ts";
import type { WatchedSignal } from "./fetch-transport.ts";
import { type Verdict, Wait } from "./health.ts";
import { type Node, stoppedResponding } from "./node.ts";
import type { Prober } from "./prober.ts";
import { may, type Try, Way } from "./repeats.ts";

const copiesMax = 8;
/** A browser has only six connections to an address. */
const openCopiesMax = 2;
/** A tail with this many batches since its last heartbeat counts as live, although its streams have no writer timeout. */
const busyMinBatches = 10;

export interface Call extends Try {
  readonly input: Partial<AppendRequest> & { readonly waitMs?: number };
  readonly signal: AbortSignal | undefined;
  /** The only node that may be tried. */
  readonly node?: Node | undefined;
}

/**
 * Resolves with the first response.
 * @param send Sends the call or a copy, and calls `begin` for each node that it tries.
 */
export function race<T>(
  prober: Prober,
  call: Call,
  send: (call: Call, begin: (node: Node) => Attempt) => Promise<T>,
): Promise<T> {
  const { producer, waitMs } = call.input;
  const sentAtMs = Date.now();
  const attempts: Attempt[] = [];
  /** The latest try of the original, and of each copy. */
  const latest: (Attempt | undefined)[] = [];
  let winner: Attempt | undefined;
  return new Promise<T>((resolve, reject) => {
    const start = (sent: Call, why?: Verdict) => {
      if (latest.length > copiesMax) return;
      const copy = latest.push(undefined) - 1;
      if (copy > openCopiesMax) latest[copy - openCopiesMax]?.drop();
      const beginMs = Date.now();
      const begin = (node: Node) => {
        const attempt = new Attempt(prober, node, call, (verdict) => act(attempt, verdict, why));
        attempts.push(attempt);
        latest[copy] = attempt;
        return attempt;
      };
      send(sent, begin).then(
        (response) => {
          winner ??= latest[copy];
          if (winner?.mayMove && !waitMs) winner.node.responded(Date.now() - beginMs);
          resolve(response);
        },
        (error) => {
          const failure = toRequestError(error);
          // The original may still succeed.
          if (why && (!failure.detail || failure.isPassing || failure.isThrottled || hasTooManyOpen(failure))) return;
          // The failure of one try doesn't show that no other was stored.
          const isUnknown = producer && latest.length > 1 && !isAboutRecords(failure);
          reject(isUnknown ? new ConnectError(`the outcome is unknown: ${failure.message}`, Code.Unavailable) : error);
        },
      );
    };
    const act = (attempt: Attempt, verdict: Verdict, why: Verdict | undefined) => {
      const { node, mayMove } = attempt;
      if (verdict === "silence") attempt.abort(new SilenceError(silenceMaxMs));
      else if (verdict === "lose")
        attempt.abort(marked(new ConnectError(`no response from ${node.url}`, Code.Unavailable), { isNodeUp: true }));
      // This copy is as slow as the original, and takes bandwidth from it.
      else if (verdict === "resend" && why === verdict) attempt.drop();
      else if (may(Way.race, call) && attempt === attempts.filter(({ isOpen }) => isOpen).pop()) {
        const copy = { ...call, input: aged(call.input, Date.now() - sentAtMs), node: mayMove ? undefined : node };
        start(copy, verdict);
        // One of a pair gets past the silent node. Two appends would be joined into one request.
        if (verdict === "balance" && call.method !== "Append") start(copy, verdict);
      }
    };
    start(call);
  }).finally(() => {
    for (const attempt of attempts) if (attempt !== winner) attempt.drop();
  });
}

/** The copy of a producer's first batch is a retry: a stream that has forgotten the producer must not store it again. */
function aged(input: Call["input"], ageMs: number): Call["input"] {
  const { producer } = input;
  if (!producer || producer.sequence) return input;
  const retryAgeMs = Math.min((producer.retryAgeMs ?? 0) + (Math.abs(ageMs) || 1), 2 ** 32 - 1);
  return { ...input, producer: { ...producer, retryAgeMs } };
}

/** One try of a call at one node. */
export class Attempt extends Wait {
  readonly node: Node;
  onVerdict: (verdict: Verdict) => void;
  isOpen = true;
  readonly #prober: Prober;
  readonly #abort = new AbortController();
  readonly #caller: AbortSignal | undefined;
  readonly #follow = () => this.abort(this.#caller?.reason);
  #isDropped = false;

  constructor(prober: Prober, node: Node, call: Call, onVerdict: Attempt["onVerdict"]) {
    const { input, signal } = call;
    // A move needs the timer that the requests of a Worker can't share.
    const mayMove = !isWorkerd && !call.node && !input.routing && may(Way.move, call);
    super(mayMove, mayMove || may(Way.race, call), input.waitMs, input.batch?.length);
    this.node = node;
    this.onVerdict = onVerdict;
    this.#prober = prober;
    this.#caller = signal;
    if (!isWorkerd) node.tries.add(this);
    // Avoid AbortSignal.any(): a long-lived signal would keep every call in memory.
    signal?.addEventListener("abort", this.#follow);
    if (signal?.aborted) this.#follow();
  }

  /** Sends the request, and watches it until its response. A streaming call then stays open until `end()`. */
  async send<T extends { readonly stream: boolean }>(request: (signal: WatchedSignal) => Promise<T>): Promise<T> {
    this.#prober.watch(this);
    try {
      const response = await request(Object.assign(this.#abort.signal, { wait: this }));
      if (response.stream) this.#prober.unwatch(this);
      else this.end();
      return response;
    } catch (error) {
      this.end();
      throw this.#isDropped ? new RequestError("aborted", Code.Canceled, "another try has won") : error;
    }
  }

  /** Watches the frames of a tail. It moves by failing, and its reader resumes. */
  async *frames<Frame extends object>(frames: AsyncIterable<Frame>): AsyncGenerator<Frame, void> {
    const { node } = this;
    /** The streams whose writers are at work. */
    const live = new Set<number | undefined>();
    let batches = 0;
    let moved = 1;
    this.onVerdict = () => {
      node.movedTails += moved;
      this.abort(stoppedResponding(node));
    };
    this.opened(node.movedTails);
    this.#prober.watch(this);
    for await (const message of frames) {
      const { stream, frame }: Partial<TailResponse> = message;
      const isBatch = frame?.case === "batch";
      if (isBatch) batches += 1;
      else if (frame?.case === "heartbeat" && frame.value.live) live.add(stream);
      else {
        live.delete(stream);
        batches = 0;
      }
      moved = node.movedTails = 0;
      // The reader may take any time.
      this.#prober.unwatch(this);
      yield message;
      this.framed(live.size > 0 || batches >= busyMinBatches, isBatch);
      this.#prober.watch(this);
    }
  }

  /** Ends the try without blaming its node. */
  drop(): void {
    this.#isDropped = true;
    if (this.isOpen) this.abort();
  }

  abort(reason?: unknown): void {
    this.end();
    this.#abort.abort(reason);
  }

  end(): void {
    this.isOpen = false;
    this.#caller?.removeEventListener("abort", this.#follow);
    this.#prober.unwatch(this);
    this.node.tries.delete(this);
  }
}
