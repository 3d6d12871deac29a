/**
 * A connection of HTTP/1.1 that carries one request at a time. It uses the socket directly, because `node:http` writes
 * later than it is asked to, when the deadline may have passed, and takes several times the CPU time.
 * @module
 */
import type { Socket } from "node:net";
import { errorCodeOf } from "../../base/thrown.ts";
import type { Clock, Timer } from "../../host/clock.ts";
import type { Dialled } from "./dial.ts";
import { type ResponseHead, ResponseReader } from "./response-reader.ts";

export interface Request {
  readonly head: string;
  readonly body: Uint8Array;
  readonly deadlineMs: number;
  /** How long to listen for a response or a close before the head is written, and again before the body. */
  readonly listenMs?: number;
  /** Called before each write. */
  readonly onWrite: () => void;
}

export type Result =
  | { readonly kind: "response"; readonly head: ResponseHead }
  /**
   * `closed`: the server ended the connection without a byte of a response.
   * `interrupted`: it did so before the request was written completely. A failed write makes the runtime drop a
   * response that has already arrived.
   */
  | { readonly kind: "closed" | "interrupted" | "failed"; readonly why: string };

type State =
  | { readonly kind: "idle"; readonly timer: Timer | undefined }
  | {
      readonly kind: "waiting";
      readonly reader: ResponseReader;
      readonly settle: (result: Result) => void;
      timer?: Timer;
    }
  | { readonly kind: "discarding"; readonly reader: ResponseReader; readonly timer: Timer }
  | { readonly kind: "closed" };

/** Shorter than the time after which NAT gateways and load balancers forget a connection. */
export const idleMaxMs = 30_000;
/** Limit on the wait for the end of a body. */
export const discardMaxMs = 1_000;
/** The runtime writes its buffer without checking the deadline, so it gets only this much at a time. */
const writeMaxBytes = 64 << 10;

export class Connection {
  readonly address: string;
  readonly #socket: Socket;
  readonly #clock: Clock;
  readonly #onClosed: () => void;
  #state: State = { kind: "idle", timer: undefined };
  #isRequestWritten = false;
  #hasReceived = false;

  constructor({ socket, address }: Dialled, clock: Clock, onClosed: () => void) {
    this.address = address;
    this.#socket = socket;
    this.#clock = clock;
    this.#onClosed = onClosed;
    socket.on("data", (data: Buffer) => this.#receive(data));
    socket.on("error", (error) => this.#failed(error));
    for (const event of ["end", "close"]) {
      socket.on(event, () => this.#lost("the endpoint closed the connection without a response"));
    }
  }

  get isIdle(): boolean {
    return this.#state.kind === "idle";
  }

  get isClosed(): boolean {
    return this.#state.kind === "closed";
  }

  /** Resolves with the response's head. The connection becomes idle when the body has been discarded. */
  send(request: Request): Promise<Result> {
    return new Promise((settle) => {
      if (!this.isIdle) return settle({ kind: "closed", why: "the endpoint closed the connection" });
      this.#enter({ kind: "waiting", reader: new ResponseReader(), settle });
      this.#isRequestWritten = false;
      this.#hasReceived = false;
      const head = Buffer.from(request.head, "latin1");
      const { body, listenMs } = request;
      if (listenMs === undefined) {
        const first = Buffer.concat([head, body.subarray(0, writeMaxBytes)]);
        return this.#write(request, first, writeMaxBytes);
      }
      this.#listen(listenMs, () => this.#write(request, head, 0));
    });
  }

  close(result: Result = { kind: "failed", why: "the request was cancelled" }): void {
    const state = this.#state;
    if (state.kind === "closed") return;
    this.#enter({ kind: "closed" });
    this.#socket.destroy();
    this.#onClosed();
    if (state.kind === "waiting") state.settle(result);
  }

  #listen(ms: number, then: () => void): void {
    if (this.#state.kind === "waiting") this.#state.timer = this.#clock.after(ms, then);
  }

  /** Writes `data`, then the body from `at` on. */
  #write(request: Request, data: Uint8Array, at: number): void {
    const { body, deadlineMs, listenMs = 0 } = request;
    // After a pause of the process, this code may run before the deadline's timer.
    if (this.#clock.monotonicMs() >= deadlineMs) {
      this.close({ kind: "failed", why: "the timeout passed before the request was sent" });
      return;
    }
    request.onWrite();
    this.#isRequestWritten = at >= body.length;
    const next = () => this.#write(request, body.subarray(at, at + writeMaxBytes), at + writeMaxBytes);
    this.#socket.write(data, (error) => {
      if (error) this.#failed(error);
      else if (at >= body.length) return;
      else if (at === 0) this.#listen(listenMs, next);
      else if (this.#state.kind === "waiting") next();
    });
  }

  #receive(data: Buffer): void {
    const state = this.#state;
    if (state.kind === "idle" || state.kind === "closed") {
      this.close();
      return;
    }
    this.#hasReceived = true;
    const { reader } = state;
    const progress = reader.read(data);
    if (reader.head === undefined) {
      if (progress === "abandoned") this.close({ kind: "failed", why: reader.problem });
      return;
    }
    if (state.kind === "waiting") state.settle({ kind: "response", head: reader.head });
    if (progress === "abandoned" || !this.#isRequestWritten) this.close();
    else if (progress === "complete") this.#enter({ kind: "idle", timer: this.#closeAfter(idleMaxMs) });
    else if (state.kind === "waiting")
      this.#enter({ kind: "discarding", reader, timer: this.#closeAfter(discardMaxMs) });
  }

  #failed(error: Error): void {
    const code = errorCodeOf(error);
    // The last write may be the one that has failed.
    if (code === "EPIPE" || (error as NodeJS.ErrnoException).syscall === "write") this.#isRequestWritten = false;
    this.#lost(`the connection failed before the response (${code})`);
  }

  #lost(why: string): void {
    const silent = this.#isRequestWritten ? "closed" : "interrupted";
    this.close({ kind: this.#hasReceived ? "failed" : silent, why });
  }

  #closeAfter(delayMs: number): Timer {
    return this.#clock.after(delayMs, () => this.close());
  }

  #enter(state: State): void {
    if ("timer" in this.#state) this.#state.timer?.cancel();
    this.#state = state;
  }
}
