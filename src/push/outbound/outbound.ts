/**
 * The HTTP client of the sender. It has no code for redirects or proxies, and never lets the runtime look up a name.
 * @module
 */
import { readIpAddress } from "../../base/ip-address.ts";
import { retryAfterWaitMs } from "../../base/retry-after.ts";
import { waitAtMost } from "../../base/sleep.ts";
import { errorMessageOf } from "../../base/thrown.ts";
import type { Clock } from "../../host/clock.ts";
import type { Sockets } from "../../host/host.ts";
import { invalidField } from "../../model/errors.ts";
import type { Outbound, Post, PostOutcome } from "../types.ts";
import { Connection, type Request, type Result } from "./connection.ts";
import { type DestinationOptions, Destinations } from "./destinations.ts";
import { type Dialled, dial } from "./dial.ts";
import { ForbiddenRequestError, readEndpoint, requestHead } from "./endpoint.ts";
import { Pool } from "./pool.ts";

/** A name that takes longer to resolve passes `check`. */
export const checkMaxMs = 3_000;
/** Limit on the lookups of `check`, because each takes sockets. Further names pass, and are checked before each use. */
export const checksMax = 64;
/** Limit on each of the two pauses of a repeated request. Longer than a round trip to another continent. */
const listenMaxMs = 500;

/** A POST in progress. */
interface RunningPost {
  /** Whether any part of the request was written, apart from an attempt that was interrupted. */
  isSent: boolean;
  /** Ends the present step, and makes it throw or fail. */
  cancelStep: () => void;
  /** Continues "the timeout passed". */
  step: string;
  readonly end: (outcome: PostOutcome) => void;
}

export class GuardedOutbound implements Outbound {
  readonly #clock: Clock;
  readonly #sockets: Sockets;
  readonly #destinations: Destinations;
  readonly #pool = new Pool();
  readonly #calls = new Set<RunningPost>();
  #checks = 0;
  #isClosed = false;

  constructor(options: DestinationOptions & { readonly sockets: Sockets }) {
    this.#sockets = options.sockets;
    this.#clock = options.clock;
    this.#destinations = new Destinations(options);
  }

  async check(url: string): Promise<void> {
    try {
      const endpoint = readEndpoint(url);
      if (this.#checks >= checksMax && readIpAddress(endpoint.host) === undefined) return;
      this.#checks++;
      const lookup = this.#destinations.addressesOf(endpoint).finally(() => this.#checks--);
      await waitAtMost(this.#clock, lookup, checkMaxMs);
    } catch (error) {
      if (error instanceof ForbiddenRequestError) throw invalidField("url", error.message, error.todo);
    }
  }

  post(post: Post): Promise<PostOutcome> {
    if (this.#isClosed) return Promise.resolve({ kind: "unreachable", why: stopping });
    return new Promise((resolve) => {
      const timer = this.#clock.after(Math.max(post.deadlineMs - this.#clock.monotonicMs(), 0), () =>
        abort(call, `the timeout passed ${call.step}`),
      );
      const call: RunningPost = {
        isSent: false,
        cancelStep: () => {},
        step: "before the host name was resolved",
        end: (outcome) => {
          timer.cancel();
          this.#calls.delete(call);
          resolve(outcome);
        },
      };
      this.#calls.add(call);
      post.signal?.addEventListener("abort", () => this.#calls.has(call) && abort(call, "the request was cancelled"));
      this.#run(post, call).catch((error: unknown) => abort(call, errorMessageOf(error)));
    });
  }

  close(): void {
    this.#isClosed = true;
    for (const call of this.#calls) abort(call, stopping);
    this.#pool.close();
  }

  /** A closure in `#run` would keep the body of the first request for as long as the connection lives. */
  #pooled(origin: string, dialled: Dialled): Connection {
    const connection: Connection = new Connection(dialled, this.#clock, () => this.#pool.remove(origin, connection));
    return connection;
  }

  async #run({ url, headers, body, deadlineMs }: Post, call: RunningPost): Promise<void> {
    const endpoint = readEndpoint(url);
    const { origin } = endpoint.url;
    const onWrite = () => {
      call.isSent = true;
    };
    const request = { head: requestHead(endpoint, headers, body.length), body, deadlineMs, onWrite };
    const sendOn = async (connection: Connection, pauses: Pick<Request, "listenMs"> = {}): Promise<Result> => {
      call.step = "without a response";
      call.cancelStep = () => connection.close();
      if (!this.#calls.has(call)) connection.close();
      const result = await connection.send({ ...request, ...pauses });
      this.#pool.add(origin, connection);
      return result;
    };

    const addresses = await this.#destinations.addressesOf(endpoint);
    if (!this.#calls.has(call)) return;
    const connect = async (): Promise<Connection> => {
      const dialling = new AbortController();
      call.step = "before a connection was made";
      call.cancelStep = () => dialling.abort();
      const dialled = await dial(endpoint, addresses, { clock: this.#clock, sockets: this.#sockets }, dialling.signal);
      return this.#pooled(origin, dialled);
    };
    const reused = this.#pool.take(origin, addresses);
    let result = reused && (await sendOn(reused));
    if (!this.#calls.has(call)) return;
    const mayHaveArrived = call.isSent && result?.kind === "closed";
    // A server may close an idle connection while a request is on its way.
    if (result === undefined || result.kind === "closed" || result.kind === "interrupted") {
      call.isSent = mayHaveArrived;
      result = await sendOn(await connect());
    }
    // The endpoint may be down, may have responded early, or may reject this body. With pauses, the first shows before
    // the head is written, and the second before the body. So only the third costs the records a delivery.
    if (result.kind === "interrupted" && this.#calls.has(call)) {
      call.isSent = mayHaveArrived;
      const listenMs = Math.min(listenMaxMs, Math.max(deadlineMs - this.#clock.monotonicMs(), 0) / 4);
      result = await sendOn(await connect(), { listenMs });
    }
    if (result.kind !== "response") return abort(call, result.why);
    const { retryAfter = "", ...head } = result.head;
    call.end({ kind: "response", ...head, retryAfterMs: retryAfterWaitMs(retryAfter, this.#clock.nowMicros() / 1000) });
  }
}

const stopping = "the node is stopping";

function abort(call: RunningPost, why: string): void {
  call.end({ kind: call.isSent ? "unanswered" : "unreachable", why });
  call.cancelStep();
}
