import { metaGroup } from "../model/stream-name.ts";
import type { RaftCall } from "../raft/types.ts";

/** Maximum number of requests in flight to one node. */
const inFlightMax = 2;
const requestMaxCalls = 256;
/** The part of a request that is reserved for pre-votes, so that repeated announcements can't block all elections. */
const preVotesReservedCalls = 32;
/** Beyond this many queued calls of one priority, the oldest are dropped. Raft sends them again. */
const waitingMax = 10_000;

/**
 * Batches the calls to one node: the Raft messages, such as votes, that are sent outside replication sessions. While
 * the maximum number of requests is in flight, further calls are queued for the next request. So a node that becomes
 * the leader of thousands of groups in quick succession needs few requests to announce its leadership.
 *
 * A winner steps down if its announcement waits for an election timeout, and its group campaigns again. On slow nodes
 * a plain FIFO would therefore never drain. So a repeated call replaces the queued one, and the streams' pre-votes,
 * which begin elections, wait behind the calls that finish them.
 */
export class RaftCallQueue {
  readonly #send: (calls: readonly RaftCall[]) => Promise<unknown>;
  readonly #urgent = new Map<string, RaftCall>();
  readonly #preVotes = new Map<string, RaftCall>();
  #inFlight = 0;

  /** @param send Settles when the request has completed or failed. */
  constructor(send: (calls: readonly RaftCall[]) => Promise<unknown>) {
    this.#send = send;
  }

  add(calls: readonly RaftCall[]): void {
    for (const call of calls) {
      const isPreVote = "pre" in call && call.pre;
      const waiting = isPreVote && call.group !== metaGroup ? this.#preVotes : this.#urgent;
      waiting.set(`${call.group} ${call.kind} ${isPreVote} ${call.to}`, call);
    }
    for (const waiting of [this.#urgent, this.#preVotes]) {
      if (waiting.size > waitingMax) takeOldest(waiting, waiting.size - waitingMax);
    }
    this.#sendWaiting();
  }

  #sendWaiting(): void {
    while (this.#urgent.size + this.#preVotes.size > 0 && this.#inFlight < inFlightMax) {
      this.#inFlight++;
      const done = () => {
        this.#inFlight--;
        this.#sendWaiting();
      };
      const urgent = takeOldest(this.#urgent, requestMaxCalls - Math.min(this.#preVotes.size, preVotesReservedCalls));
      const preVotes = takeOldest(this.#preVotes, requestMaxCalls - urgent.length);
      // A replica that is still loading keeps only its last call, which should not be an outdated pre-vote.
      this.#send([...preVotes, ...urgent]).then(done, done);
    }
  }
}

function takeOldest(waiting: Map<string, RaftCall>, count: number): RaftCall[] {
  const taken: RaftCall[] = [];
  for (const [key, call] of waiting) {
    if (taken.length === count) break;
    taken.push(call);
    waiting.delete(key);
  }
  return taken;
}
