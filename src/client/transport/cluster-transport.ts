/**
 * Routes each call to the best node, and fails over to another node.
 * - The resolver discovers nodes while the client is making calls. A discovered address is used only after a check: a
 *   request that confirms that the expected node answers there. As long as no address is confirmed, calls go to the
 *   configured addresses, and the nodes there forward them.
 * - A client that may not list the nodes, or that writes much, gives each stream a *home* by a hash of its name. A new
 *   stream is led where it is created, so leaders are spread, and other clients find them without asking.
 * - A client reads its own appends, whichever node answers.
 * - A call is retried only if `repeats.ts` allows it, if it never reached a node, or if it is an append that stored nothing.
 * - Calls leave a node that says that it is stale, or that is silent (see `silent-nodes.ts`), unless there is no better one.
 * - An idle client stops discovery and checks, so it doesn't keep its process alive.
 * - In Cloudflare Workers, no work outlives a request (see `sharing.ts`). There, a call starts one round of discovery when
 *   that is due, and any round or check may be dropped midway.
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
import { createClient, type NodeClient, once, resumed } from "../common/client.ts";
import {
  type FirstContact,
  isCopyFailure,
  isMismatch,
  marksOf,
  RequestError,
  stalenessOf,
  toRequestError,
} from "../common/errors.ts";
import { pause, stallMinMs, unref } from "../common/retry.ts";
import { isWorkerd, type SharedAbort } from "../common/sharing.ts";
import { nodeForKey, type PickedCall, type Picker, type ReachableNode } from "./picker.ts";
import { may, type Try, Way } from "./repeats.ts";
import { checkMaxMs, type FoundNode, identityAt, isPage, type Resolver } from "./resolver.ts";
import { SilentNodes, stoppedResponding } from "./silent-nodes.ts";

export interface ClusterTransportOptions {
  /** The configured addresses, at least one. */
  readonly addresses: readonly string[];
  readonly transportOf: (address: string) => Transport;
  /** Whether the client may call a discovered address. */
  readonly mayCall: (address: string) => boolean;
  readonly resolver: Resolver;
  /** With "configured", every call goes to `#anyNode`. */
  readonly picker: Picker | "configured";
  /** Whether errors say that no address has ever worked. Those of a custom transport don't show that. */
  readonly judgesFirstContact: boolean;
  /** Aborts when the client is closed. */
  readonly closed: SharedAbort;
}

/** Maximum number of discovered nodes. */
const nodesMax = 100;
/** Maximum number of streams whose routing state (`KnownStream`) is cached. */
const streamsMax = 1_000;
/** The normal interval between runs of the resolver. Cloudflare Workers count each run as a subrequest. */
const resolveAgainMs = isWorkerd ? 300_000 : 10_000;
/** After a failed call, the resolver runs again within this time. */
const resolveSoonMs = 1_000;
/** Timeout for checking a node that is no longer listed. Shorter than `checkMaxMs`. */
const unlistedCheckMaxMs = 3_000;
/** How long the client keeps trying a node that is down and no longer listed. */
const unlistedMaxAgeMs = 600_000;
/** The delay between checks of an address starts at one second, and doubles up to this limit. */
const checkAgainMaxMs = 60_000;
/**
 * A streaming call waits this long for the first discovery, because it can't move to another node once it has started.
 */
const nodesMaxWaitMs = 500;
/** The resolver and the checks stop after this time without calls. */
const idleMs = 1_000;
/** Maximum redirects for one append. After that, the client lets a node forward it. */
const redirectsMax = 2;
/**
 * A healthy follower receives an append within this time. For this long after an append, the client's reads of that
 * stream are linearizable.
 */
const readOwnAppendsMs = 5_000;
/** If the known leader is unreachable, the client asks for the leader again after this time. */
const leaderMaxAgeMs = 5_000;
/** A node that could not get a call to a leader may be cut off. For this long, the client tries others first. */
const avoidMs = 60_000;
/** A node counts as stale for this long after it has said so: more than two heartbeats. */
const staleMs = 12_000;
/** A streaming call stays at a stale node for at least this long. The other nodes may have just rejected it. */
const stayMinMs = 3_000;
/** A tail with fresh streams leaves each node only once in this time for a stream that stays stale. */
const leaveAgainMs = 300_000;
/** A client that has made `busyAppends` appends to each of `busyStreams` streams spreads its further streams. */
const busyAppends = 10;
const busyStreams = 8;
/** After a node has named better ones for a stream, the reads don't ask again for this long. */
const betterMaxAgeMs = 60_000;
/** With up to this many nodes, each one usually has all streams. */
const usualCopies = 3;

/** The calls that follow a stream's appends to its home, so that they see each other's effects. */
const homeMethods = /^((Create|Get|Update|Trim|Close|Delete)Stream|KeepAlive|SetSnapshot|Fence)$/;

/** An address, and the state of the node at that address. */
class Node implements ReachableNode {
  readonly url: string;
  readonly isConfigured: boolean;
  transport: Transport;
  readonly client: NodeClient;
  found: FoundNode | undefined;
  /** No call has failed since the last response. */
  isUp = true;
  /** NaN until the expected node has answered at this address. */
  latencyMs = Number.NaN;
  readonly calls = new Set<AbortController>();
  /** The latest failure before the client's first contact with any node. */
  firstContact: FirstContact | undefined;
  failedChecks = 0;
  checkAtMs = 0;
  /** From this time on, the node is forgotten if it is down. 0 while the resolver lists it. */
  forgetAtMs = 0;
  avoidUntilMs = 0;
  staleUntilMs = 0;

  constructor(url: string, transport: Transport, isConfigured: boolean) {
    this.url = url;
    this.isConfigured = isConfigured;
    this.transport = transport;
    this.client = createClient({
      unary: (...call) => this.transport.unary(...call),
      stream: (...call) => this.transport.stream(...call),
    });
  }

  get openCalls(): number {
    return this.calls.size;
  }

  get region(): string | undefined {
    return this.found?.region;
  }

  get isReachable(): boolean {
    return this.found !== undefined && this.isUp && this.latencyMs >= 0;
  }

  get isGood(): boolean {
    return this.isReachable && Date.now() >= this.avoidUntilMs;
  }

  get isFresh(): boolean {
    return (this.isConfigured ? this.isUp : this.isReachable) && Date.now() >= this.staleUntilMs;
  }
}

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
  /** The value of `#recoveries` at the time that `reader` was picked to serve this stream's reads. */
  recoveries?: number;
  /** When a tail left each node, by URL, since the stream was last fresh. */
  leftAtMs?: Record<string, number>;
}

export class ClusterTransport implements Transport {
  readonly #options: ClusterTransportOptions;
  readonly #nodes = new Map<string, Node>();
  readonly #streams = new RecentValues<KnownStream>(streamsMax, isJustAppended);
  /** Whether any call may have reached a node. */
  #hadContact = false;
  #calls = 0;
  #busyStreams = 0;
  /** Chooses this client's node among the near ones. */
  #key: string | undefined;
  #openCalls = 0;
  #idleTimer: ReturnType<typeof setTimeout> | undefined;
  /** Ends the resolver and the checks. Undefined in Cloudflare Workers. */
  #background = isWorkerd ? undefined : new AbortController();
  #isResolving = false;
  /**
   * Counts how often any node has become reachable. Such a node may be better for reads, so each increment makes the
   * client pick the nodes for reads again.
   */
  #recoveries = 0;
  #resolveAtMs = 0;
  /** Resolves when the first discovery and its checks have finished or failed. */
  readonly #discovered: Promise<void>;
  #onDiscovered = () => {};
  /** Whether an address may stand for several nodes. */
  #mayBeCluster = isPage();
  /** The requests of a Worker can't share a timer. */
  readonly #silent = isWorkerd
    ? undefined
    : new SilentNodes<Node>({
        othersOf: (node) => {
          // One node may have two addresses.
          const isOther = ({ isFresh, isConfigured }: Node) => isFresh && (isConfigured || this.#mayBeCluster);
          const others = this.#untried(new Set([node])).filter(isOther);
          return others.length > 0 || this.#mayBeCluster ? others : undefined;
        },
        leave: (node) => {
          node.isUp = false;
          node.staleUntilMs = Date.now() + staleMs;
          node.avoidUntilMs = Date.now() + avoidMs;
          if (!node.found || this.#options.picker === "configured") return;
          // An address that is no node's own may be a load balancer, which still sends calls to the silent node.
          for (const other of this.#nodes.values()) if (!other.found) other.staleUntilMs = node.avoidUntilMs;
        },
      });

  constructor(options: ClusterTransportOptions) {
    this.#options = options;
    for (const address of options.addresses) this.#add(address, true);
    this.#discovered = new Promise((resolve) => {
      this.#onDiscovered = resolve;
    });
    if (!isWorkerd) options.closed.listen().signal.addEventListener("abort", () => this.#background?.abort());
  }

  unary: Transport["unary"] = async (method, signal, timeoutMs, header, input, contextValues) => {
    // Discovery holds the process until the client is idle. So keep-alives count as idle, or they would never end.
    const isIdle = method.name === "KeepAlive" && this.#calls > 1 && this.#anyNode().isUp;
    // Start discovery at the second call: a client that makes only one call doesn't need other nodes. With
    // "configured", other nodes are only a fallback, which must be known before the first node fails.
    if (!isIdle && (this.#calls++ > 0 || this.#options.picker === "configured")) this.#maintain();
    let staleness: RequestError | undefined;
    const route = (request: typeof input, onTry?: (node: Node, abort: () => void) => void) =>
      this.#send({ method: method.name, input: request, header }, signal, async (node, message) => {
        const call = this.#enter(node, signal, isIdle);
        let dropped: RequestError | undefined;
        onTry?.(node, () => {
          dropped = new RequestError("aborted", Code.Canceled, "another try has taken over");
          call.abort();
        });
        try {
          const response = await node.transport.unary(method, call.signal, timeoutMs, header, message, contextValues);
          this.#hadContact = true;
          staleness = this.#whyLeave(node, response.message);
          const betterUrls = (response.message as Partial<ReadResponse>).betterNodes?.urls;
          if (betterUrls) this.#setBetter(streamOf(input), betterUrls);
          return response;
        } catch (error) {
          throw dropped ?? error;
        } finally {
          call.leave();
        }
      });
    const send = () => this.#silent?.unary({ method: method.name, input, header }, route) ?? route(input);
    const response = await send();
    if (staleness === undefined) return response;
    // Only reads can be stale, so the call is safe to repeat.
    return await send().catch((error) => (toRequestError(error, signal).isPassing ? response : Promise.reject(error)));
  };

  stream: Transport["stream"] = async (method, signal, timeoutMs, header, input, contextValues) => {
    this.#maintain();
    const open = async (node: Node, messages: typeof input, request: object, ended = () => {}) => {
      const call = this.#enter(node, signal);
      const end = () => {
        call.leave();
        ended();
      };
      const failed = (error: unknown) =>
        this.#failed(node, toRequestError(error, signal), method.name === "AppendStream");
      try {
        const opening = node.transport.stream(method, call.signal, timeoutMs, header, messages, contextValues);
        const response = await ((method.name === "Tail" && this.#silent?.tail(node, opening, call.abort)) || opening);
        this.#hadContact = true;
        const check = this.#stalenessCheck(node, request);
        return { ...response, message: watched(response.message, check, failed, end) };
      } catch (error) {
        // Unimplemented is not the node's fault: fetch can't open an `AppendStream` to any node.
        if (toRequestError(error).code !== Code.Unimplemented) failed(error);
        end();
        throw error;
      }
    };
    const picks = this.#options.picker !== "configured";
    if (picks && !isWorkerd) await Promise.race([this.#discovered, pause(nodesMaxWaitMs, signal)]);
    const requests = input[Symbol.asyncIterator]();
    const first = requests.next();
    if (method.methodKind === "server_streaming") {
      const { done, value } = await first;
      if (!done)
        return await this.#send({ method: method.name, input: value }, signal, (node, sent) =>
          open(node, once(sent), sent),
        );
    }
    const named = first.then(({ value }) => callOf(method.name, value ?? {}));
    const known = named.then((call) => {
      // The call may acknowledge an append at any time, so `isJustAppended` must be true until the call ends.
      return Object.assign(this.#known(call?.stream ?? ""), { appendedAtMs: Number.POSITIVE_INFINITY });
    });
    known.catch(() => {}); // The call fails with the same error.
    const ended = () => known.then((stream) => Object.assign(stream, { appendedAtMs: Date.now() })).catch(() => {});
    // If the node doesn't depend on the first request, open the call at once, so an unreachable node is noticed early.
    const call = picks ? await named : undefined;
    return await open(this.#pick(call, new Set(), true).node, resumed(first, requests), {}, ended);
  };

  /** Streams with the same result should share a tail. */
  tailGroupOf(stream: string): string {
    return this.#nodes.size > usualCopies ? this.#pick({ kind: "read", stream }, new Set(), true).node.url : "";
  }

  /** Sends a call, and retries it on other nodes while that is safe. */
  async #send<Message extends object, T>(
    { method, input, header }: Try & { readonly input: Message },
    signal: AbortSignal | undefined,
    send: (node: Node, input: Message) => Promise<T>,
  ): Promise<T> {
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
    for (let redirects = 0; ; ) {
      const home = !call && stream && this.#homeOf(stream, tried, /^(Keep|Close)/.test(method));
      const { node, isDirect } = home
        ? { node: home, isDirect: false }
        : this.#pick(call, tried, redirects < redirectsMax);
      let message = input;
      if (isDirect) message = withFields(input, { routing: Routing.REFUSE });
      if (isAfterAppend)
        message = withFields(
          input,
          method === "Read" ? { consistency: Consistency.LINEARIZABLE } : { linearizable: true },
        );
      if (method === "Read" && this.#nodes.size > 1 && Date.now() > (known.betterAtMs ?? 0) + betterMaxAgeMs)
        message = withFields(message, { knownUrls: [...this.#nodes.keys()] });
      try {
        const response = await send(node, message);
        if (call?.kind === "append" || method === "CreateStream") known.writer = node;
        if (call?.kind === "append") {
          known.appendedAtMs = Date.now();
          known.appends = (known.appends ?? 0) + 1;
          if (known.appends === busyAppends) this.#busyStreams += 1;
        }
        if (isDirect) this.#setLeader(call?.stream ?? "", node.url);
        return response;
      } catch (error) {
        const failure = toRequestError(error, signal);
        if (isAfterAppend && failure.detail?.reason === Reason.NOT_READY) {
          tried.add(node);
          // One node may be stopping. If a second node isn't ready either, assume that the stream has no leader, and
          // fall back to a local read.
          if (isWithoutLeader || tried.has(this.#anyNode(tried))) {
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
        const isLost = failure.kind === "lost" && !call && may(Way.repeat, { method, input, header });
        if (lost) marksOf(failure).followsLostTry = true;
        if (isLost) lost = error;
        const isRepeatable =
          failure.kind === "unreachable" || (isRead || isLost ? isInTime : call && failure.nothingWritten);
        const mayBeElsewhere = this.#failed(node, failure, !isRead) || (isRead && isCopyFailure(failure));
        if (!mayBeElsewhere || !isRepeatable || signal?.aborted) throw error;
        const prefersFirst = failure.kind === "unreachable" && this.#options.picker === "configured";
        if (prefersFirst) firstUnreachable ??= error;
        if (tried.has(this.#anyNode(tried)))
          throw lost || (!failure.detail && notReady) || (prefersFirst ? firstUnreachable : error);
        if (failure.reason === "NOT_READY") notReady = error;
      }
    }
  }

  #pick(call: Omit<PickedCall, "leader"> | undefined, tried: ReadonlySet<Node>, mayRedirect: boolean) {
    const nodes = this.#untried(tried).filter((node) => node.isReachable);
    const { picker } = this.#options;
    if (picker !== "configured" && call !== undefined && nodes.length > 0 && mayRedirect) {
      const known = this.#known(call.stream);
      const isRead = call.kind === "read";
      const isNear = nodes[0]?.found?.isNear;
      // A leader in another region is not near, but its address may be a configured one.
      if (isNear && !isRead)
        nodes.push(
          ...this.#untried(tried).filter((node) => node.url === known.leaderUrl && !node.found && node.isFresh),
        );
      const leader = nodes.find(({ url }) => url === known.leaderUrl);
      const { reader, recoveries } = known;
      const keepsReader = isRead && reader !== undefined && recoveries === this.#recoveries && nodes.includes(reader);
      if (keepsReader) return { node: reader, isDirect: false };
      const better = known.betterUrls?.flatMap((url) => nodes.filter((node) => node.url === url))[0];
      const copy = isRead ? (better ?? (isNear ? this.#homeOf(call.stream, tried) : undefined)) : undefined;
      const choice = picker({ ...call, leader, copy }, nodes);
      const picked = nodes.find((node) => node === choice);
      if (isRead && picked) Object.assign(known, { reader: picked, recoveries: this.#recoveries });
      if (picked) return { node: picked, isDirect: picked === leader && !isRead };
      const isLeaderUnknown = Date.now() - (known.leaderAtMs ?? 0) > leaderMaxAgeMs;
      // A new stream is led where it was created, which is usually this node.
      const likely = !isRead && isLeaderUnknown && (this.#homeOf(call.stream, tried) ?? nodes[0]);
      // A browser would log a redirect as an error.
      if (likely)
        return isNear && isPage() ? { node: better ?? likely, isDirect: false } : { node: likely, isDirect: true };
    }
    return { node: this.#anyNode(tried), isDirect: false };
  }

  /**
   * The node that leads a stream, or would if this client created it. Undefined if the client doesn't spread its
   * streams, unless the call `needsLeader` and that is known.
   */
  #homeOf(stream: string, tried: ReadonlySet<Node>, needsLeader = false): Node | undefined {
    if (this.#options.picker === "configured") return undefined;
    const nodes = this.#untried(tried).filter((node) => node.isGood);
    const { leaderUrl, writer } = this.#known(stream);
    const leader = nodes.find(({ url }) => url === leaderUrl);
    if (!nodes[0]?.found?.isNear && this.#busyStreams < busyStreams) return needsLeader ? leader : undefined;
    const local = nodes.filter(({ region }) => region === nodes[0]?.region);
    return leader ?? nodes.find((node) => node === writer) ?? nodeForKey(stream, local);
  }

  /** The node for calls that any node can serve: preferably the first configured address that is up, or a near one. */
  #anyNode(tried: ReadonlySet<Node> = new Set()): Node {
    const nodes = this.#untried(tried);
    const anyNode =
      nodes.find(({ isConfigured, isUp }) => isConfigured && isUp) ??
      nodes.find(({ isReachable }) => isReachable) ??
      nodes.find(({ isConfigured }) => isConfigured);
    if (anyNode?.found?.isNear && this.#options.picker !== "configured") {
      this.#key ??= `${Math.random()}`;
      return (
        nodeForKey(
          this.#key,
          nodes.filter((node) => node.isGood),
        ) ?? anyNode
      );
    }
    return anyNode ?? ([...this.#nodes.values()][0] as Node);
  }

  /**
   * In the order in which they were added, except that avoided nodes come last, the longest avoided first. Stale nodes
   * are left out while there is a better one.
   */
  #untried(tried: ReadonlySet<Node>): Node[] {
    const nowMs = Date.now();
    let nodes = [...this.#nodes.values()].filter((node) => !tried.has(node));
    if (nodes.some((node) => node.isFresh)) nodes = nodes.filter((node) => nowMs >= node.staleUntilMs);
    return nodes.sort((a, b) => Math.max(a.avoidUntilMs, nowMs) - Math.max(b.avoidUntilMs, nowMs));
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
    node.staleUntilMs = Date.now() + staleMs;
    node.avoidUntilMs = Date.now() + avoidMs;
    return [...this.#nodes.values()].some((other) => other.isFresh) ? staleness : undefined;
  }

  /** Records a failed call. Returns whether another node may succeed. */
  #failed(node: Node, failure: RequestError, needsLeader = false): boolean {
    const { kind, code, detail } = failure;
    if (kind !== "aborted" && this.#options.judgesFirstContact) this.#judgeFirstContact(node, failure);
    if (needsLeader && (detail?.reason === Reason.NOT_READY || detail?.fate === Fate.UNKNOWN)) {
      node.avoidUntilMs = Date.now() + avoidMs;
      // Its claim to lead may be outdated too. Another node's redirect restores that.
      const known = this.#known(detail.stream);
      if (known.leaderUrl === node.url) Object.assign(known, { leaderUrl: "", leaderAtMs: 0 });
    }
    if (kind === "refused") return detail?.reason === Reason.NOT_READY;
    // The node is not at fault if the token function has failed.
    if (kind === "aborted" || code === Code.Unauthenticated || marksOf(failure).isNodeUp) return false;
    node.isUp = false;
    marksOf(failure).hasFallback = this.#anyNode().isUp;
    // The connection may be dead without having closed, and the transport would reuse it.
    if (code === Code.DeadlineExceeded) node.transport = this.#options.transportOf(node.url);
    this.#resolveAtMs = Math.min(this.#resolveAtMs, Date.now() + resolveSoonMs);
    return true;
  }

  /** Marks a failure if every address has failed as a wrong one does, and none has ever done anything else. */
  #judgeFirstContact(node: Node, failure: RequestError): void {
    if (isMismatch(failure)) node.firstContact = "mismatch";
    else if (failure.kind === "unreachable" || marksOf(failure).isOpaque) node.firstContact = "down";
    else this.#hadContact = true;
    // The failures of a page that is offline, or is just coming back, say nothing about its addresses.
    this.#hadContact ||= globalThis.navigator?.onLine === false;
    if (this.#hadContact) return;
    const all = [...this.#nodes.values()].map((each) => each.firstContact);
    if (all.every(Boolean)) marksOf(failure).firstContact = all.includes("down") ? "down" : "mismatch";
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
    if (betterUrls.some((url) => this.#nodes.get(url)?.isReachable)) known.reader = undefined;
  }

  #add(address: string, isConfigured: boolean): Node {
    const url = trimmed(address);
    const node = new Node(url, this.#options.transportOf(url), isConfigured);
    this.#nodes.set(url, node);
    return node;
  }

  /** Registers a call at a node. The call aborts with the caller's signal, or when the node stops responding. */
  #enter(
    node: Node,
    callerSignal: AbortSignal | undefined,
    isIdle = false,
  ): { signal: AbortSignal; leave: () => void; abort: () => void } {
    const call = new AbortController();
    if (isWorkerd) return { signal: callerSignal ?? call.signal, leave: () => {}, abort: () => {} };
    // Avoid AbortSignal.any(): a long-lived signal shared by all calls to a node would keep every call in memory.
    const abort = () => call.abort(callerSignal?.reason);
    callerSignal?.addEventListener("abort", abort);
    if (callerSignal?.aborted) abort();
    if (!isIdle) {
      clearTimeout(this.#idleTimer);
      this.#openCalls += 1;
    }
    node.calls.add(call);
    const leave = () => {
      callerSignal?.removeEventListener("abort", abort);
      node.calls.delete(call);
      if (isIdle || --this.#openCalls > 0) return;
      this.#idleTimer = setTimeout(() => this.#background?.abort(), idleMs);
      unref(this.#idleTimer);
    };
    return { signal: call.signal, leave, abort: () => call.abort(stoppedResponding(node)) };
  }

  /** Starts discovery and checks, if they are due. */
  #maintain(): void {
    if (this.#options.closed.aborted) return;
    if (this.#background?.signal.aborted) this.#background = new AbortController();
    if (!this.#isResolving) void this.#resolve();
    if (this.#nodes.size > 1) for (const node of this.#nodes.values()) void this.#check(node);
  }

  /** Keeps the list of nodes up to date until the client is idle. */
  async #resolve(): Promise<void> {
    if (this.#background === undefined) {
      if (Date.now() < this.#resolveAtMs) return;
      const round = new AbortController();
      return await this.#runResolver(round.signal).finally(() => round.abort());
    }
    const { signal } = this.#background;
    this.#isResolving = true;
    while (!signal.aborted) {
      if (Date.now() < this.#resolveAtMs) await pause(resolveSoonMs, signal, true);
      else await this.#runResolver(signal);
    }
    this.#isResolving = false;
    // A call may have begun in the meantime.
    if (this.#openCalls > 0) this.#maintain();
  }

  /** Never rejects. */
  async #runResolver(signal: AbortSignal): Promise<void> {
    const anyNode = this.#anyNode();
    const onDiscovered = isWorkerd ? () => {} : this.#onDiscovered;
    this.#resolveAtMs = Date.now() + resolveSoonMs;
    try {
      for await (const nodes of this.#options.resolver(anyNode.client, signal, this.#options.addresses.map(trimmed))) {
        this.#resolveAtMs = Date.now() + resolveAgainMs;
        this.#mayBeCluster ||= nodes.length !== 1 || nodes[0]?.isNear === true;
        void this.#updateNodes(nodes)
          .catch(() => {})
          .then(onDiscovered);
        if (isWorkerd) return;
      }
    } catch (error) {
      const failure = toRequestError(error, signal);
      if (this.#failed(anyNode, failure)) void this.#check(anyNode);
      this.#mayBeCluster ||= failure.reason === "DENIED";
      // The caller is not allowed to list the nodes, so don't retry soon.
      if (failure.kind === "refused") this.#resolveAtMs = Date.now() + resolveAgainMs;
      onDiscovered();
    }
  }

  async #updateNodes(found: readonly FoundNode[]): Promise<void> {
    const listed = new Map(found.slice(0, nodesMax).map((node) => [trimmed(node.url), node]));
    for (const [url, node] of this.#nodes) {
      if (node.found === undefined || node.found.isNear || listed.has(url)) {
        if (node.forgetAtMs) node.checkAtMs = node.forgetAtMs = 0;
        node.found = listed.get(url);
        if (node.found?.isNear && node.isConfigured) node.latencyMs = 0;
        continue;
      }
      // Keep an unlisted node for a while: it may be restarting, or be partitioned from the node that sent the list. If
      // all listed nodes fail, it is the only way back to the cluster.
      const isBeingChecked = node.forgetAtMs > 0 && node.checkAtMs === Number.POSITIVE_INFINITY;
      node.forgetAtMs ||= Date.now() + unlistedMaxAgeMs;
      const isStale = Date.now() > node.forgetAtMs || this.#nodes.size > nodesMax;
      if (isStale && !node.isUp && !node.isConfigured) this.#nodes.delete(url);
      else if (!isBeingChecked) {
        node.isUp = false;
        node.checkAtMs = 0;
        void this.#check(node, unlistedCheckMaxMs);
      }
    }
    for (const [url, node] of listed) {
      if (!this.#nodes.has(url) && this.#options.mayCall(url)) this.#add(url, false).found = node;
      for (const stream of node.leads ?? []) this.#setLeader(stream, url);
    }
    if (this.#nodes.size > 1) await Promise.all([...this.#nodes.values()].map((node) => this.#check(node)));
  }

  /**
   * Checks the identity of a node that is not known to be reachable. If the check times out, the node's open calls are
   * aborted, because they would hang forever. A timeout during a stall of this process says nothing about them.
   */
  async #check(node: Node, maxMs = checkMaxMs): Promise<void> {
    const beginMs = Date.now();
    if (beginMs < node.checkAtMs || node.isReachable || (node.isUp && node.found === undefined)) return;
    const { signal } = this.#background ?? new AbortController();
    node.checkAtMs = isWorkerd ? beginMs + resolveSoonMs : Number.POSITIVE_INFINITY;
    let delayMs = 0;
    try {
      // Node warns of a leak if more than ten checks listen to one signal.
      const identity = await identityAt(node.client, AbortSignal.any([signal]), maxMs);
      node.isUp = identity !== undefined;
      const isRight = node.isUp && identity === (node.found?.identity ?? identity);
      node.latencyMs = isRight ? Date.now() - beginMs : Number.NaN;
      if (isRight) this.#recoveries += 1;
      node.failedChecks = 0;
      if (!isRight) delayMs = node.isUp ? checkAgainMaxMs : resolveSoonMs;
    } catch (error) {
      if (!signal.aborted) {
        node.isUp = false;
        delayMs = Math.min(checkAgainMaxMs, 1_000 * 2 ** node.failedChecks++);
        // Abort the open calls only after a timeout. Other errors may come from a server that does respond, such as a
        // proxy that doesn't forward this particular request.
        if ((error as RequestError).code === Code.DeadlineExceeded) {
          node.transport = this.#options.transportOf(node.url);
          const why = stoppedResponding(node);
          if (Date.now() < beginMs + maxMs + stallMinMs) for (const call of node.calls) call.abort(why);
        }
      }
    }
    node.checkAtMs = Date.now() + delayMs;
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

async function* watched<T>(
  messages: AsyncIterable<T>,
  check: (message: T) => void,
  failed: (error: unknown) => void,
  end: () => void,
): AsyncGenerator<T, void> {
  try {
    for await (const message of messages) {
      check(message);
      yield message;
    }
  } catch (error) {
    failed(error);
    throw error;
  } finally {
    end();
  }
}

function trimmed(url: string): string {
  return url.replace(/\/+$/, "");
}
