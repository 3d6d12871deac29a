/**
 * Routes each call to the best node, and fails over to another node.
 * - As long as `nodes.ts` has confirmed no address, calls go to the configured ones, and the nodes there forward them.
 * - A client that may not list the nodes, or that writes much, gives each stream a *home* by a hash of its name. A new
 *   stream is led where it is created, so leaders are spread, and other clients find them without asking.
 * - A client reads its own appends, whichever node answers.
 * - A call is retried only if `repeats.ts` allows it, if it never reached a node, or if it is an append that stored nothing.
 * - Calls leave a node that says that it is stale, or that is silent (see `health.ts`), unless there is no better one.
 * @module
 */

import type { MessageInitShape } from "@bufbuild/protobuf";
import { Code, type Transport } from "@connectrpc/connect";
import { RecentValues } from "../../base/recent-values.ts";
import { Fate, Reason } from "../../wire/gen/tailrace/v1/error_pb.ts";
import {
  Consistency,
  type ReadRequestSchema,
  type ReadResponse,
  Routing,
  type TailRequest,
  type TailResponse,
} from "../../wire/gen/tailrace/v1/log_pb.ts";
import { once, resumed } from "../common/client.ts";
import { isCopyFailure, marksOf, type RequestError, stalenessOf, toRequestError } from "../common/errors.ts";
import { pause } from "../common/retry.ts";
import { isWorkerd } from "../common/sharing.ts";
import type { Node } from "./node.ts";
import { Nodes, type NodesOptions, trimmed } from "./nodes.ts";
import { nodeForKey, type PickedCall, type Picker } from "./picker.ts";
import { type Attempt, type Call, race } from "./race.ts";
import { may, Way } from "./repeats.ts";
import { isPage } from "./resolver.ts";

/** Maximum number of streams whose routing state (`KnownStream`) is cached. */
const streamsMax = 1_000;
/**
 * A streaming call waits this long for the first discovery, because it can't move to another node once it has started.
 */
const nodesMaxWaitMs = 500;
/** Maximum redirects for one append. After that, the client lets a node forward it. */
const redirectsMax = 2;
/**
 * A healthy follower receives an append within this time. For this long after an append, the client's reads of that
 * stream are linearizable.
 */
const readOwnAppendsMs = 5_000;
/** If the known leader is unreachable, the client asks for the leader again after this time. */
const leaderMaxAgeMs = 5_000;
/** A streaming call stays at a stale node for at least this long. The other nodes may have just rejected it. */
const stayMinMs = 3_000;
/** A tail with fresh streams leaves each node only once in this time for a stream that stays stale. */
const leaveAgainMs = 300_000;
/** A client that has made `busyAppends` appends to each of `busyStreams` streams spreads its further streams. */
const busyAppends = 10;
const busyStreams = 8;
/** So does one that has created this many. A node leads only its share of new streams, and redirects their appends. */
const busyCreations = 64;
/** After a node has named better ones for a stream, the reads don't ask again for this long. */
const betterMaxAgeMs = 60_000;
/** With up to this many nodes, each one usually has all streams. */
const usualCopies = 3;

/** The calls that follow a stream's appends to its home, so that they see each other's effects. */
const homeMethods = /^((Create|Get|Update|Trim|Close|Delete)Stream|KeepAlive|SetSnapshot|Fence)$/;

/** The routing state of a stream. */
interface KnownStream {
  leaderUrl?: string;
  leaderAtMs?: number;
  /** When this client's latest append to the stream was acknowledged. */
  appendedAtMs?: number;
  appends?: number;
  /** The node that took this client's creation, or its latest append. */
  writer?: Node;
  /** The nodes at which the stream is better read, as a node has named them. */
  betterUrls?: readonly string[];
  betterAtMs?: number;
  reader?: Node | undefined;
  /** The value of `Nodes.recoveries` at the time that `reader` was picked to serve this stream's reads. */
  recoveries?: number;
  /** When a tail left each node, by URL, since the stream was last fresh. */
  leftAtMs?: Record<string, number>;
}

export class ClusterTransport implements Transport {
  readonly #picker: Picker | "configured";
  readonly #nodes: Nodes;
  readonly #streams = new RecentValues<KnownStream>(streamsMax, isJustAppended);
  #calls = 0;
  #busyStreams = 0;
  #creations = 0;

  constructor(options: NodesOptions) {
    this.#picker = options.picker;
    this.#nodes = new Nodes(options, (stream, url) => this.#setLeader(stream, url));
  }

  unary: Transport["unary"] = async (method, signal, timeoutMs, header, input, context) => {
    // Discovery holds the process until the client is idle. So keep-alives count as idle, or they would never end.
    const isIdle = method.name === "KeepAlive" && this.#calls > 1 && this.#nodes.any().isUp;
    // Start discovery at the second call: a client that makes only one call doesn't need other nodes. With
    // "configured", other nodes are only a fallback, which must be known before the first node fails.
    if (!isIdle && (this.#calls++ > 0 || this.#picker === "configured")) this.#nodes.maintain();
    const release = isIdle ? undefined : this.#nodes.hold();
    let staleness: RequestError | undefined;
    const send = () =>
      this.#send({ method: method.name, input, header, signal }, async (attempt, message) => {
        const { transport } = attempt.node;
        const response = await attempt.send((own) => transport.unary(method, own, timeoutMs, header, message, context));
        this.#nodes.hadContact = true;
        staleness = this.#whyLeave(attempt.node, response.message);
        const betterUrls = (response.message as Partial<ReadResponse>).betterNodes?.urls;
        if (betterUrls) this.#setBetter(streamOf(input), betterUrls);
        return response;
      });
    try {
      const response = await send();
      if (staleness === undefined) return response;
      // Only reads can be stale, so the call is safe to repeat.
      return await send().catch((error) =>
        toRequestError(error, signal).isPassing ? response : Promise.reject(error),
      );
    } finally {
      release?.();
    }
  };

  stream: Transport["stream"] = async (method, signal, timeoutMs, header, input, context) => {
    this.#nodes.maintain();
    const picks = this.#picker !== "configured";
    if (picks && !isWorkerd) await Promise.race([this.#nodes.discovered, pause(nodesMaxWaitMs, signal)]);
    const requests = input[Symbol.asyncIterator]();
    const first = requests.next();
    const only = method.methodKind === "server_streaming" && (await first).value;
    const named = first.then(({ value }) => callOf(method.name, value ?? {}));
    // The call may acknowledge an append at any time, so `isJustAppended` must be true until the call ends.
    const appendsAt = (appendedAtMs: number) =>
      only || named.then((call) => Object.assign(this.#known(call?.stream ?? ""), { appendedAtMs })).catch(() => {});
    appendsAt(Infinity);
    const release = this.#nodes.hold();
    const end = () => {
      release();
      appendsAt(Date.now());
    };
    const failed = (node: Node, error: unknown) =>
      this.#failed(node, toRequestError(error, signal), method.name === "AppendStream");
    const open = async (attempt: Attempt, messages: typeof input, request: object) => {
      const { node } = attempt;
      const response = await attempt.send((own) =>
        node.transport.stream(method, own, timeoutMs, header, messages, context),
      );
      this.#nodes.hadContact = true;
      const check = this.#stalenessCheck(node, request);
      const isWatched = method.name === "Tail" && !isWorkerd;
      async function* checked() {
        try {
          for await (const message of isWatched ? attempt.frames(response.message) : response.message) {
            check(message);
            yield message;
          }
        } catch (error) {
          failed(node, error);
          throw error;
        } finally {
          attempt.end();
          end();
        }
      }
      return { ...response, message: checked() };
    };
    let node: Node | undefined;
    try {
      const call = { method: method.name, input: only || {}, signal };
      if (only) return await this.#send(call, (attempt, sent) => open(attempt, once(sent), sent));
      // If the node doesn't depend on the first request, open the call at once, so an unreachable node is noticed early.
      node = this.#pick(picks ? await named : undefined, new Set(), true).node;
      return await race(this.#nodes.prober, call, (_, begin) =>
        open(begin(node as Node), resumed(first, requests), {}),
      );
    } catch (error) {
      // Unimplemented is not the node's fault: fetch can't open an `AppendStream` to any node.
      if (node && toRequestError(error).code !== Code.Unimplemented) failed(node, error);
      end();
      throw error;
    }
  };

  /** Streams with the same result should share a tail. */
  tailGroupOf(stream: string): string {
    return this.#nodes.byUrl.size > usualCopies ? this.#pick({ kind: "read", stream }, new Set(), true).node.url : "";
  }

  /** Sends a call, and copies it if it is overdue. */
  #send<Message extends object, T>(
    call: Omit<Call, "input"> & { readonly input: Message },
    send: (attempt: Attempt, input: Message) => Promise<T>,
  ): Promise<T> {
    return race(this.#nodes.prober, call, (sent, begin) =>
      this.#route(sent, (node, message) => send(begin(node), message as Message)),
    );
  }

  /** Chooses a node for a call or its copy, and retries on other nodes while that is safe. */
  async #route<T>(sent: Call, send: (node: Node, input: object) => Promise<T>): Promise<T> {
    const { method, input, signal, node: pinned } = sent;
    const call = callOf(method, input);
    const stream = call?.stream ?? (homeMethods.test(method) ? streamOf(input) : "");
    const known = this.#known(stream);
    let isAfterAppend = (method === "Read" || method === "GetSnapshot") && !isFresh(input) && isJustAppended(known);
    let isWithoutLeader = false;
    /** The latest error of a node that is not ready. It explains more than that another address is down. */
    let notReady: unknown;
    /** With "configured", later addresses are only fallbacks, and may not even exist. */
    let firstUnreachable: unknown;
    /** The error of a try that may have taken effect. It must not be reported as a call that reached no node. */
    let lost: unknown;
    const tried = new Set<Node>();
    for (let redirects = 0; ;) {
      const home = pinned ?? (!call && stream && this.#homeOf(stream, tried, /^(Keep|Close)/.test(method)));
      const { node, isDirect } = home
        ? { node: home, isDirect: false }
        : this.#pick(call, tried, redirects < redirectsMax);
      let message: object = input;
      if (isDirect) message = withFields(input, { routing: Routing.REFUSE });
      if (isAfterAppend)
        message = withFields(
          input,
          method === "Read" ? { consistency: Consistency.LINEARIZABLE } : { linearizable: true },
        );
      if (method === "Read" && this.#nodes.byUrl.size > 1 && Date.now() > (known.betterAtMs ?? 0) + betterMaxAgeMs)
        message = withFields(message, { knownUrls: [...this.#nodes.byUrl.keys()] });
      try {
        const response = await send(node, message);
        if (call?.kind === "append" || method === "CreateStream") known.writer = node;
        if (method === "CreateStream") this.#creations += 1;
        if (call?.kind === "append") {
          known.appendedAtMs = Date.now();
          known.appends = (known.appends ?? 0) + 1;
          if (known.appends === busyAppends) this.#busyStreams += 1;
        }
        if (isDirect) this.#setLeader(call?.stream ?? "", node.url);
        return response;
      } catch (error) {
        if (pinned) throw error;
        const failure = toRequestError(error, signal);
        if (isAfterAppend && failure.detail?.reason === Reason.NOT_READY) {
          tried.add(node);
          // One node may be stopping. If a second node isn't ready either, assume that the stream has no leader, and
          // fall back to a local read.
          if (isWithoutLeader || tried.has(this.#nodes.any(tried))) {
            isAfterAppend = false;
            tried.clear();
          }
          isWithoutLeader = true;
          continue;
        }
        if (isDirect && failure.detail?.reason === Reason.NOT_LEADER) {
          redirects += 1;
          this.#setLeader(call?.stream ?? "", failure.detail.leader?.url ?? "");
          continue;
        }
        tried.add(node);
        const isRead = call?.kind === "read";
        // A read that timed out is retried on one other node only.
        const isInTime = failure.code !== Code.DeadlineExceeded || tried.size === 1;
        const isLost = failure.kind === "lost" && !call && may(Way.repeat, sent);
        if (lost) marksOf(failure).followsLostTry = true;
        if (isLost) lost = error;
        const isRepeatable =
          failure.kind === "unreachable" || (isRead || isLost ? isInTime : call && failure.nothingWritten);
        const mayBeElsewhere = this.#failed(node, failure, !isRead) || (isRead && isCopyFailure(failure));
        if (!mayBeElsewhere || !isRepeatable || signal?.aborted) throw error;
        const prefersFirst = failure.kind === "unreachable" && this.#picker === "configured";
        if (prefersFirst) firstUnreachable ??= error;
        if (tried.has(this.#nodes.any(tried)))
          throw lost || (!failure.detail && notReady) || (prefersFirst ? firstUnreachable : error);
        if (failure.reason === "NOT_READY") notReady = error;
      }
    }
  }

  #pick(call: Omit<PickedCall, "leader"> | undefined, tried: ReadonlySet<Node>, mayRedirect: boolean) {
    const nodes = this.#nodes.untried(tried).filter((node) => node.isReachable);
    const picker = this.#picker;
    if (picker !== "configured" && call !== undefined && nodes.length > 0 && mayRedirect) {
      const known = this.#known(call.stream);
      const isRead = call.kind === "read";
      const isNear = nodes[0]?.found?.isNear;
      // A leader in another region is not near, but its address may be a configured one.
      if (isNear && !isRead)
        nodes.push(
          ...this.#nodes.untried(tried).filter((node) => node.url === known.leaderUrl && !node.found && node.isFresh),
        );
      const leader = nodes.find(({ url }) => url === known.leaderUrl);
      const { reader, recoveries } = known;
      const keepsReader =
        isRead && reader !== undefined && recoveries === this.#nodes.recoveries && nodes.includes(reader);
      if (keepsReader) return { node: reader, isDirect: false };
      const better = known.betterUrls?.flatMap((url) => nodes.filter((node) => node.url === url))[0];
      const copy = isRead ? (better ?? (isNear ? this.#homeOf(call.stream, tried) : undefined)) : undefined;
      const choice = picker({ ...call, leader, copy }, nodes);
      const picked = nodes.find((node) => node === choice);
      if (isRead && picked) Object.assign(known, { reader: picked, recoveries: this.#nodes.recoveries });
      if (picked) return { node: picked, isDirect: picked === leader && !isRead };
      const isLeaderUnknown = Date.now() - (known.leaderAtMs ?? 0) > leaderMaxAgeMs;
      // A new stream is led where it was created, which is usually this node.
      const likely =
        !isRead &&
        isLeaderUnknown &&
        (this.#homeOf(call.stream, tried) ?? nodes.find((node) => node === known.writer) ?? nodes[0]);
      // A browser would log a redirect as an error.
      if (likely)
        return isNear && isPage() ? { node: better ?? likely, isDirect: false } : { node: likely, isDirect: true };
    }
    return { node: this.#nodes.any(tried), isDirect: false };
  }

  /**
   * The node that leads a stream, or would if this client created it. Undefined if the client doesn't spread its
   * streams, unless the call `needsLeader` and that is known.
   */
  #homeOf(stream: string, tried: ReadonlySet<Node>, needsLeader = false): Node | undefined {
    if (this.#picker === "configured") return undefined;
    const nodes = this.#nodes.untried(tried).filter((node) => node.isGood);
    const { leaderUrl, writer } = this.#known(stream);
    const leader = nodes.find(({ url }) => url === leaderUrl);
    const isBusy = this.#busyStreams >= busyStreams || this.#creations >= busyCreations;
    if (!nodes[0]?.found?.isNear && !isBusy) return needsLeader ? leader : undefined;
    const local = nodes.filter(({ region }) => region === nodes[0]?.region);
    return leader ?? nodes.find((node) => node === writer) ?? nodeForKey(stream, local);
  }

  /** Returns a check for the messages of a streaming call. It throws if the call should continue at another node. */
  #stalenessCheck(node: Node, { streams = [] }: Partial<TailRequest>): (message: object) => void {
    const staysUntilMs = Date.now() + stayMinMs;
    const all = streams.map(({ stream }) => this.#known(stream));
    const fresh = new Set(all);
    return (message: Partial<TailResponse>) => {
      const known = all[message.stream ?? 0] ?? {};
      const kind = message.frame?.case;
      if (kind === "end" || stalenessOf(message)) fresh.delete(known);
      else if (kind === "heartbeat") {
        fresh.add(known);
        known.leftAtMs = {};
      }
      // A stream without a leader is stale on every node, and each move interrupts the other streams.
      if (fresh.size > 0 && Date.now() < (known.leftAtMs?.[node.url] ?? 0) + leaveAgainMs) return;
      const staleness = this.#whyLeave(node, message);
      if (!staleness || Date.now() < staysUntilMs) return;
      for (const each of all) each.leftAtMs = { ...each.leftAtMs, [node.url]: Date.now() };
      throw staleness;
    };
  }

  /** Records whether a message says that its node is stale. Returns an error if so, and another node may be better. */
  #whyLeave(node: Node, message: object): RequestError | undefined {
    const staleness = stalenessOf(message);
    if (staleness === undefined) return undefined;
    node.avoid(Date.now(), true);
    return this.#nodes.all.some((other) => other.isFresh) ? staleness : undefined;
  }

  /** Records a failed call. Returns whether another node may succeed. */
  #failed(node: Node, failure: RequestError, needsLeader: boolean): boolean {
    const { detail } = failure;
    if (needsLeader && (detail?.reason === Reason.NOT_READY || detail?.fate === Fate.UNKNOWN)) {
      node.avoid(Date.now(), false);
      // Its claim to lead may be outdated too. Another node's redirect restores that.
      const known = this.#known(detail.stream);
      if (known.leaderUrl === node.url) Object.assign(known, { leaderUrl: "", leaderAtMs: 0 });
    }
    return this.#nodes.failed(node, failure);
  }

  #known(stream: string): KnownStream {
    const known = this.#streams.get(stream) ?? {};
    this.#streams.set(stream, known);
    return known;
  }

  #setLeader(stream: string, leaderUrl: string): void {
    Object.assign(this.#known(stream), { leaderUrl: trimmed(leaderUrl), leaderAtMs: Date.now() });
  }

  #setBetter(stream: string, betterUrls: readonly string[]): void {
    const known = Object.assign(this.#known(stream), { betterUrls, betterAtMs: Date.now() });
    if (betterUrls.some((url) => this.#nodes.byUrl.get(url)?.isReachable)) known.reader = undefined;
  }
}

/** Whether the client's last append to the stream is so recent that followers may not have it yet. */
function isJustAppended({ appendedAtMs = 0 }: KnownStream): boolean {
  return Date.now() - appendedAtMs < readOwnAppendsMs;
}

/** Describes the call for the `Picker`. Undefined if any node can serve the call equally well. */
function callOf(method: string, input: unknown): Omit<PickedCall, "leader"> | undefined {
  const stream = streamOf(input);
  if (method === "Append" || method === "AppendStream") return { kind: "append", stream };
  return method === "Read" || method === "GetSnapshot" || method === "Tail" ? { kind: "read", stream } : undefined;
}

/** The first stream that a request names. */
function streamOf(input: unknown): string {
  const { name, stream, streams } = input as { name?: string; stream?: string; streams?: { stream?: string }[] };
  return stream ?? name ?? streams?.[0]?.stream ?? "";
}

/** Whether a read specifies its own freshness, or continues an earlier read. */
function isFresh(input: unknown): boolean {
  const { consistency, atLeastOffset, endOffset } = input as MessageInitShape<typeof ReadRequestSchema>;
  return Boolean(consistency) || (atLeastOffset ?? endOffset) !== undefined;
}

function withFields<Message>(input: Message, fields: object): Message {
  // Drop `$typeName`, so that the copy is treated as an initializer and not as a complete message.
  const { $typeName: _, ...others } = input as { $typeName?: string };
  return { ...others, ...fields } as Message;
}
