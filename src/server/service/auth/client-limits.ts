/**
 * Per-client limits, so that one client can't starve the others. A client is identified by the subject of its
 * credential, or by its address if it has no credential. Requests with an access token count toward the limits of the
 * token's creator. Forwarded requests are counted by the forwarding node.
 * @module
 */

import { anonymous, clientOf } from "../../../access/subject.ts";
import { RecentValues } from "../../../base/recent-values.ts";
import type { Clock } from "../../../host/clock.ts";
import type { TrustedProxies } from "../../../host/trusted-proxies.ts";
import type { ClientConnection } from "../../../http/port.ts";
import { isWithinShare } from "../../../model/client-share.ts";
import { ClientUsage, limitsOfUsers } from "../../../model/client-usage.ts";
import { limitExceeded, TailraceError } from "../../../model/errors.ts";
import { type Limits, limitName } from "../../../model/limits.ts";
import type { Call } from "../call/call.ts";
import { networkOf } from "../call/client-address.ts";
import { proxiesBypassed } from "./caller-errors.ts";
import { type Arrival, authorizationOf, type Callers } from "./callers.ts";
import { FailedLogins } from "./failed-logins.ts";

/** Limit on the idle clients that are remembered. */
const clientsMax = 10_000;
/** How long a client should wait before it retries, after it has reached a concurrency limit. */
const retryAfterMs = 1_000;

/** The memory of an open call, besides its headers. */
const callBytes = 8 << 10;
/** The memory of each further stream of a tail. */
const followedStreamBytes = 2 << 10;
/** The last eighth of the memory for calls is left to clients that hold no more than this. */
const modestMaxBytes = 32 * callBytes;
const smallBodyMaxBytes = 16 << 10;

/** Hints for clients that reach a limit. */
const hints = {
  clientConnectionsMax: "Send several calls over one connection",
  clientCallsMax: "Wait until other calls have ended",
  clientTailsMax: "Follow several streams with one tail",
  clientRequestsMaxPerS: "Put several records into one request",
  clientAppendsMaxBytesPerS: "Append more slowly",
  userCallsMax: "Wait until other calls have ended",
  userRequestsMaxPerS: "Put several records into one request",
  userAppendsMaxBytesPerS: "Append more slowly",
} as const satisfies Partial<Record<keyof Limits, string>>;

export interface ClientLimitsOptions {
  readonly limits: Limits;
  /** Limit on the memory of all open calls. */
  readonly callsMaxBytes: number;
  readonly clock: Clock;
  readonly callers: Callers;
  readonly proxies: TrustedProxies | undefined;
}

export class ClientLimits {
  readonly #limits: Limits;
  readonly #clock: Clock;
  readonly #callers: Callers;
  readonly #proxies: TrustedProxies | undefined;
  readonly #clients = new RecentValues<ClientUsage>(clientsMax, ({ calls, connections }) => calls + connections > 0);
  readonly #failedLogins: FailedLogins;
  readonly #connected = new Set<ClientUsage>();
  /** Caches `networkOf`. */
  readonly #networks = new RecentValues<string>(clientsMax);
  #callsMaxBytes: number;
  #callsBytes = 0;
  /** The part of `#callsBytes` that waits for the check of a token or the node's start: in total, and by network. */
  #uncheckedBytes = 0;
  readonly #unchecked = new Map<string, number>();

  constructor({ limits, callsMaxBytes, clock, callers, proxies }: ClientLimitsOptions) {
    this.#limits = limits;
    this.#callsMaxBytes = callsMaxBytes;
    this.#clock = clock;
    this.#callers = callers;
    this.#proxies = proxies;
    this.#failedLogins = new FailedLogins(clock, limits.clientRequestsMaxPerS);
  }

  shrink(callsMaxBytes: number): void {
    this.#callsMaxBytes = callsMaxBytes;
  }

  /** Counts a connection. Connections of trusted proxies carry many clients, so the port shares them out. */
  connected(address: string): ClientConnection {
    if (this.#proxies?.has(address)) return { isExcess: false, closed() {} };
    const client = this.#byAddress(address);
    const isExcess = this.#isReached("clientConnectionsMax", client.connections);
    client.connections++;
    this.#connected.add(client);
    return {
      isExcess,
      closed: () => {
        if (--client.connections === 0) this.#connected.delete(client);
      },
    };
  }

  /** The highest number of connections that any one client has open. */
  get mostConnections(): number {
    let most = 0;
    for (const { connections } of this.#connected) most = Math.max(most, connections);
    return most;
  }

  /** Calls `serve` if the caller is authenticated and within its limits. */
  admit(request: Arrival, serve: () => void, reject: (error: unknown) => void): void {
    const callers = this.#callers;
    if (request.isForwarded) {
      callers.admit(request, serve, reject);
      return;
    }
    const begin = () => {
      const error = this.#begin(request);
      if (error === undefined) serve();
      else reject(error);
    };
    if (request.isExcess) reject(this.#error("clientConnectionsMax", retryAfterMs));
    else if (request.hasBypassedProxies) reject(proxiesBypassed());
    else if (callers.isOpen) begin();
    else this.#authenticate(request, begin, reject);
  }

  /**
   * Like `admit`, for requests that need no credential. No credential is checked, so the client is identified by its
   * address.
   */
  admitAnonymous(channel: Arrival, serve: () => void, reject: (error: unknown) => void): void {
    const error = channel.isExcess ? this.#error("clientConnectionsMax", retryAfterMs) : this.#begin(channel);
    if (error === undefined) serve();
    else reject(error);
  }

  /** Calls `proceed` after `wait`, or as soon as the request no longer fits the memory for unchecked requests. */
  postpone(channel: Arrival, wait: Promise<void>, proceed: () => void): void {
    const network = this.#networkOf(channel.clientAddress);
    if (channel.isExcess || channel.hasBypassedProxies || !this.#mayWait(channel, network)) {
      proceed();
      return;
    }
    const release = this.#holdUnchecked(channel, network, proceed);
    void wait.then(() => release(proceed));
  }

  /**
   * Counts a part of a call like a call of its own, until the returned function is called.
   * @throws {TailraceError} `limit`.
   */
  admitPart({ channel: { client } }: Call): (() => void) | undefined {
    const release = client && this.#count(client, callBytes);
    if (release instanceof TailraceError) throw release;
    return release;
  }

  /**
   * Counts a request within an open call.
   * @throws {TailraceError} `limit`.
   */
  requesting({ channel: { client } }: Call): void {
    if (client === undefined) return;
    const waitMs = client.requests.take(1, this.#clock.monotonicMs());
    if (waitMs > 0) throw this.#error(client.applied.requests, waitMs);
  }

  /**
   * Counts an append before it is passed to its stream.
   * @param requests How many requests to charge to the client's request rate, besides the one charged when the call
   *   began.
   * @throws {TailraceError} `limit`.
   */
  appending({ channel }: Call, payloadBytes: number, requests = 0): void {
    const client = channel.client;
    if (client === undefined) return;
    const nowMs = this.#clock.monotonicMs();
    const requestsWaitMs = requests === 0 ? 0 : client.requests.take(requests, nowMs);
    if (requestsWaitMs > 0) throw this.#error(client.applied.requests, requestsWaitMs);
    const bytesWaitMs = client.appendedBytes.take(payloadBytes, nowMs);
    if (bytesWaitMs > 0) throw this.#error(client.applied.appendedBytes, bytesWaitMs);
  }

  /**
   * Counts a tail (a call that follows streams) until the returned function is called.
   * @throws {TailraceError} `limit`.
   */
  tailing({ channel }: Call, streams = 1): () => void {
    const client = channel.client;
    if (client === undefined) return () => {};
    if (this.#isReached("clientTailsMax", client.tails)) throw this.#error("clientTailsMax", retryAfterMs);
    const bytes = (streams - 1) * followedStreamBytes;
    if (bytes > 0 && !this.#hasMemory(client, bytes)) throw this.#noMemory();
    client.tails++;
    this.#hold(client, bytes);
    return () => {
      client.tails--;
      this.#hold(client, -bytes);
    };
  }

  /**
   * Charges a request to its client's request rate, and counts the call until it closes. Returns the error if a limit
   * is reached.
   */
  #begin(channel: Arrival): TailraceError | undefined {
    const subject = this.#callers.of(channel)?.subject ?? anonymous;
    const name = clientOf(subject);
    const client =
      name === undefined
        ? this.#byAddress(channel.clientAddress)
        : this.#byName(name, this.#callers.hasUserLimits(subject));
    channel.usesConnection(client.name);
    const release = this.#count(client, callBytes + channel.headBytes);
    if (release instanceof TailraceError) return release;
    channel.client = client;
    channel.whenClosed(release);
    return undefined;
  }

  /** Returns the function that ends the call's count, or the error. */
  #count(client: ClientUsage, bytes: number): (() => void) | TailraceError {
    if (this.#isReached(client.applied.calls, client.calls)) return this.#error(client.applied.calls, retryAfterMs);
    const waitMs = client.requests.take(1, this.#clock.monotonicMs());
    if (waitMs > 0) return this.#error(client.applied.requests, waitMs);
    if (!this.#hasMemory(client, bytes)) return this.#noMemory();
    client.calls++;
    this.#hold(client, bytes);
    return () => {
      client.calls--;
      this.#hold(client, -bytes);
    };
  }

  #hold(client: ClientUsage, bytes: number): void {
    client.callBytes += bytes;
    this.#callsBytes += bytes;
  }

  #noMemory(): TailraceError {
    const limit = { name: "open_calls_max_bytes", value: this.#callsMaxBytes };
    const hint = "Wait until other calls have ended, or give the node more memory";
    return limitExceeded("Cannot serve the client", limit, hint, { retryAfterMs });
  }

  #hasMemory(client: ClientUsage, bytes: number): boolean {
    const heldBytes = client.callBytes + bytes;
    const usedBytes = this.#callsBytes + bytes;
    if (heldBytes <= modestMaxBytes) return usedBytes <= this.#callsMaxBytes;
    return isWithinShare(heldBytes, (7 / 8) * this.#callsMaxBytes - usedBytes);
  }

  /** Failed logins, and requests from blocked callers, are limited by `FailedLogins`. */
  #authenticate(channel: Arrival, serve: () => void, reject: (error: unknown) => void): void {
    const { certificate } = channel;
    const token = authorizationOf(channel);
    const network = this.#networkOf(channel.clientAddress);
    const login = { network, credential: token ?? certificate?.serialNumber ?? "" };
    // Anyone can create an untrusted certificate, so it is treated as no certificate.
    const isByCertificate = token === undefined && certificate !== undefined && certificate.problem === undefined;
    const waitMs = isByCertificate ? 0 : this.#failedLogins.waitMs(login);
    if (waitMs > 0) {
      channel.usesConnection(network);
      reject(this.#error("clientRequestsMaxPerS", waitMs));
      return;
    }
    const accepted = () => {
      this.#failedLogins.accepted(login, this.#callers.of(channel)?.expiresAtMicros);
      serve();
    };
    const failed = (error: unknown) => {
      channel.usesConnection(network);
      // Internal errors count as failed logins too, so that a client can't trigger them at an unlimited rate.
      const isFailed =
        !(error instanceof TailraceError) || error.reason === "unauthenticated" || error.reason === "denied";
      const failedWaitMs = isFailed ? this.#failedLogins.failed(login) : 0;
      reject(failedWaitMs === 0 ? error : this.#error("clientRequestsMaxPerS", failedWaitMs));
    };
    if (token === undefined) this.#callers.admit(channel, isByCertificate ? serve : accepted, failed);
    else if (this.#mayWait(channel, network) || this.#callers.isVerified(token))
      this.#checkToken(channel, network, accepted, failed);
    else reject(this.#noMemory());
  }

  /**
   * Counts a request while its token is checked, which may take seconds if a key set must be fetched. The check keeps
   * the request in memory even if its client disconnects.
   */
  #checkToken(channel: Arrival, network: string, serve: () => void, reject: (error: unknown) => void): void {
    const release = this.#holdUnchecked(channel, network, () => reject(this.#noMemory()));
    this.#callers.admit(
      channel,
      () => release(serve),
      (error) => release(() => reject(error)),
    );
  }

  /** Counts a request until the returned function is called. That runs `outcome`, unless `overflowed` has run. */
  #holdUnchecked(channel: Arrival, network: string, overflowed: () => void): (outcome: () => void) => void {
    let heldBytes = 0;
    const hold = (bytes: number) => {
      heldBytes += bytes;
      this.#callsBytes += bytes;
      this.#uncheckedBytes += bytes;
      const networkBytes = (this.#unchecked.get(network) ?? 0) + bytes;
      if (networkBytes === 0) this.#unchecked.delete(network);
      else this.#unchecked.set(network, networkBytes);
    };
    const decide = (outcome: () => void) => {
      if (channel.onUnread !== onUnread) return;
      channel.onUnread = undefined;
      outcome();
    };
    hold(callBytes + channel.headBytes + channel.unreadBytes);
    const onUnread = (bytes: number) => {
      hold(bytes);
      if (!this.#mayWait(channel, network)) decide(overflowed);
    };
    channel.onUnread = onUnread;
    return (outcome) => {
      hold(-heldBytes);
      decide(outcome);
    };
  }

  /**
   * Anyone can send a token, so unchecked requests get at most half of the memory for calls. Large ones stop at a
   * quarter, and so leave room for small ones.
   */
  #mayWait({ unreadBytes }: Arrival, network: string): boolean {
    const maxBytes = this.#callsMaxBytes / (unreadBytes > smallBodyMaxBytes ? 4 : 2);
    const freeBytes = Math.min(maxBytes - this.#uncheckedBytes, this.#callsMaxBytes - this.#callsBytes);
    return isWithinShare(this.#unchecked.get(network) ?? 0, freeBytes);
  }

  #byAddress(address: string): ClientUsage {
    return this.#byName(this.#networkOf(address));
  }

  #networkOf(address: string): string {
    const known = this.#networks.get(address);
    const network = known ?? networkOf(address);
    if (known === undefined) this.#networks.set(address, network);
    return network;
  }

  #byName(name: string, isUser = false): ClientUsage {
    // A change of the policy can make a subject a user while it has open calls.
    const key = isUser ? `user ${name}` : name;
    const known = this.#clients.get(key);
    if (known !== undefined) return known;
    const nowMs = this.#clock.monotonicMs();
    const client = new ClientUsage(name, this.#limits, nowMs, isUser ? limitsOfUsers(this.#limits) : undefined);
    this.#clients.sweep((each) => each.isUnused(nowMs));
    this.#clients.set(key, client);
    return client;
  }

  #isReached(limit: keyof typeof hints, used: number): boolean {
    const most = this.#limits[limit];
    return most !== 0 && used >= most;
  }

  #error(limit: keyof typeof hints, waitMs: number): TailraceError {
    const facts = { name: limitName(limit), value: this.#limits[limit] };
    const hint = `Try again in ${waitMs} ms. ${hints[limit]}`;
    return limitExceeded("Cannot serve the client", facts, hint, { retryAfterMs: waitMs });
  }
}
