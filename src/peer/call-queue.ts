import type { RaftCall } from "../raft/types.ts";

/** Maximum number of requests in flight to one node. */
const inFlightMax = 2;
const requestMaxCalls = 256;
/** Beyond this many queued calls, the oldest are dropped. The next heartbeat or election sends them again. */
const waitingMax = 10_000;

/**
 * Batches the calls to one node: the Raft messages, such as votes, that are sent outside replication sessions. While
 * the maximum number of requests is in flight, further calls are queued for the next request. So a node that becomes
 * the leader of thousands of groups in quick succession needs few requests to announce its leadership.
 */
export class RaftCallQueue {
  readonly #send: (calls: readonly RaftCall[]) => Promise<unknown>;
  #waiting: RaftCall[] = [];
  #inFlight = 0;

  /** @param send Settles when the request has completed or failed. */
  constructor(send: (calls: readonly RaftCall[]) => Promise<unknown>) {
    this.#send = send;
  }

  add(calls: readonly RaftCall[]): void {
    this.#waiting.push(...calls);
    if (this.#waiting.length > waitingMax) this.#waiting = this.#waiting.slice(-waitingMax);
    this.#sendWaiting();
  }

  #sendWaiting(): void {
    while (this.#waiting.length > 0 && this.#inFlight < inFlightMax) {
      this.#inFlight++;
      const done = () => {
        this.#inFlight--;
        this.#sendWaiting();
      };
      this.#send(this.#waiting.splice(0, requestMaxCalls)).then(done, done);
    }
  }
}
