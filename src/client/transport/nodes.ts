/**
 * The nodes that a client knows, and which of them it may call.
 * - The resolver discovers nodes while the client is making calls. A discovered address is used only after a check: a
 *   request that confirms that the expected node answers there.
 * - An idle client stops discovery and checks, so it doesn't keep its process alive.
 * - In Cloudflare Workers, no work outlives a request (see `sharing.ts`). There, a call starts one round of discovery when
 *   that is due, and any round or check may be dropped midway.
 * @module
 */
import { Code, type Transport } from "@connectrpc/connect";
import { createClient, type NodeClient } from "../common/client.ts";
import { isMismatch, marksOf, type RequestError, toRequestError } from "../common/errors.ts";
import { pause, stallMinMs, unref } from "../common/retry.ts";
import { isWorkerd, type SharedAbort } from "../common/sharing.ts";
import { Node, stoppedResponding } from "./node.ts";
import { nodeForKey, type Picker } from "./picker.ts";
import { Prober } from "./prober.ts";
import { race } from "./race.ts";
import { checkMaxMs, type FoundNode, identityAt, type Resolver } from "./resolver.ts";

export interface NodesOptions {
  /** The configured addresses, at least one. */
  readonly addresses: readonly string[];
  readonly transportOf: (address: string) => Transport;
  /** Whether the client may call a discovered address. */
  readonly mayCall: (address: string) => boolean;
  readonly resolver: Resolver;
  /** With "configured", every call goes to `any()`. */
  readonly picker: Picker | "configured";
  /** Whether errors say that no address has ever worked. Those of a custom transport don't show that. */
  readonly judgesFirstContact: boolean;
  /** Aborts when the client is closed. */
  readonly closed: SharedAbort;
}

/** Maximum number of discovered nodes. */
const nodesMax = 100;
/** The normal interval between runs of the resolver. Cloudflare Workers count each run as a subrequest. */
const resolveAgainMs = isWorkerd ? 300_000 : 10_000;
/** After a failed call, the resolver runs again within this time. It stops after this time without calls. */
const resolveSoonMs = 1_000;
/** Timeout for checking a node that is no longer listed. Shorter than `checkMaxMs`. */
const unlistedCheckMaxMs = 3_000;
/** How long the client keeps trying a node that is down and no longer listed. */
const unlistedMaxAgeMs = 600_000;

export class Nodes {
  readonly byUrl: Map<string, Node> = new Map();
  /** Whether any call may have reached a node. */
  hadContact = false;
  /** Counts how often any node has become reachable. Such a node may be better for reads. */
  recoveries = 0;
  /** Resolves when the first discovery and its checks have finished or failed. */
  readonly discovered: Promise<void>;
  #onDiscovered = () => {};
  readonly #options: NodesOptions;
  readonly #onLeader: (stream: string, url: string) => void;
  #prober: Prober | undefined;
  /** Chooses this client's node among the near ones. */
  #key: string | undefined;
  #openCalls = 0;
  #idleTimer: ReturnType<typeof setTimeout> | undefined;
  /** Ends the resolver and the checks. Undefined in Cloudflare Workers. */
  #background = isWorkerd ? undefined : new AbortController();
  #isResolving = false;
  #resolveAtMs = 0;

  /** @param onLeader Called for each stream that a discovered node leads. */
  constructor(options: NodesOptions, onLeader: (stream: string, url: string) => void) {
    this.#onLeader = onLeader;
    this.#options = options;
    for (const address of options.addresses) this.#add(address, true);
    this.discovered = new Promise((resolve) => {
      this.#onDiscovered = resolve;
    });
    if (!isWorkerd) options.closed.listen().signal.addEventListener("abort", () => this.#background?.abort());
  }

  get all(): Node[] {
    return [...this.byUrl.values()];
  }

  /** The prober for a call. The requests of a Worker can't share a timer. */
  get prober(): Prober {
    if (isWorkerd || !this.#prober) this.#prober = new Prober(this.byUrl, this.#options.picker !== "configured");
    return this.#prober;
  }

  /** The node for calls that any node can serve: preferably the first configured address that is up, or a near one. */
  any(tried?: ReadonlySet<Node>): Node {
    const nodes = this.untried(tried);
    const any =
      nodes.find(({ isConfigured, isUp }) => isConfigured && isUp) ??
      nodes.find(({ isReachable }) => isReachable) ??
      nodes.find(({ isConfigured }) => isConfigured);
    if (!any?.found?.isNear || this.#options.picker === "configured") return any ?? (this.all[0] as Node);
    this.#key ??= `${Math.random()}`;
    const good = nodes.filter(({ isGood }) => isGood);
    return nodeForKey(this.#key, good) ?? any;
  }

  /**
   * In the order in which they were added, except that avoided nodes come last, the longest avoided first. Stale nodes
   * are left out while there is a better one.
   */
  untried(tried?: ReadonlySet<Node>): Node[] {
    const nowMs = Date.now();
    let nodes = this.all.filter((node) => !tried?.has(node));
    if (nodes.some((node) => node.isFresh)) nodes = nodes.filter((node) => nowMs >= node.staleUntilMs);
    return nodes.sort((a, b) => Math.max(a.avoidUntilMs, nowMs) - Math.max(b.avoidUntilMs, nowMs));
  }

  /** Records a failed call. Returns whether another node may succeed. */
  failed(node: Node, failure: RequestError): boolean {
    const { kind, code, reason } = failure;
    if (kind !== "aborted" && this.#options.judgesFirstContact) this.#judgeFirstContact(node, failure);
    if (kind === "refused") return reason === "NOT_READY";
    // The node is not at fault if the token function has failed.
    if (kind === "aborted" || code === Code.Unauthenticated || marksOf(failure).isNodeUp) return false;
    node.isUp = false;
    marksOf(failure).hasFallback = this.any().isUp;
    // The connection may be dead without having closed, and the transport would reuse it.
    if (code === Code.DeadlineExceeded) node.transport = this.#options.transportOf(node.url);
    this.#resolveAtMs = Math.min(this.#resolveAtMs, Date.now() + resolveSoonMs);
    return true;
  }

  /** Keeps discovery running until the returned function is called. */
  hold(): () => void {
    if (isWorkerd) return () => {};
    clearTimeout(this.#idleTimer);
    this.#openCalls += 1;
    return () => {
      if (--this.#openCalls > 0) return;
      this.#idleTimer = setTimeout(() => this.#background?.abort(), resolveSoonMs);
      unref(this.#idleTimer);
    };
  }

  /** Starts discovery and checks, if they are due. */
  maintain(): void {
    if (this.#options.closed.aborted) return;
    if (this.#background?.signal.aborted) this.#background = new AbortController();
    if (!this.#isResolving) void this.#resolve();
    if (this.byUrl.size > 1) for (const node of this.byUrl.values()) void this.#check(node);
  }

  /** Marks a failure if every address has failed as a wrong one does, and none has ever done anything else. */
  #judgeFirstContact(node: Node, failure: RequestError): void {
    if (isMismatch(failure)) node.firstContact = "mismatch";
    else if (failure.kind === "unreachable" || marksOf(failure).isOpaque) node.firstContact = "down";
    else this.hadContact = true;
    // The failures of a page that is offline, or is just coming back, say nothing about its addresses.
    this.hadContact ||= globalThis.navigator?.onLine === false;
    if (this.hadContact) return;
    const all = this.all.map((each) => each.firstContact);
    if (all.every(Boolean)) marksOf(failure).firstContact = all.includes("down") ? "down" : "mismatch";
  }

  #add(address: string, isConfigured: boolean): Node {
    const url = trimmed(address);
    const node = new Node(url, this.#options.transportOf(url), isConfigured);
    this.byUrl.set(url, node);
    return node;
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
    if (this.#openCalls > 0) this.maintain();
  }

  /** Never rejects. */
  async #runResolver(signal: AbortSignal): Promise<void> {
    const node = this.any();
    const onDiscovered = isWorkerd ? () => {} : this.#onDiscovered;
    this.#resolveAtMs = Date.now() + resolveSoonMs;
    try {
      for await (const found of this.#options.resolver(
        this.#clientOf(node),
        signal,
        this.#options.addresses.map(trimmed),
      )) {
        this.#resolveAtMs = Date.now() + resolveAgainMs;
        void this.#update(found)
          .catch(() => {})
          .then(onDiscovered);
        if (isWorkerd) return;
      }
    } catch (error) {
      const failure = toRequestError(error, signal);
      if (this.failed(node, failure)) void this.#check(node);
      // The caller is not allowed to list the nodes, so don't retry soon.
      if (failure.kind === "refused") this.#resolveAtMs = Date.now() + resolveAgainMs;
      onDiscovered();
    }
  }

  async #update(found: readonly FoundNode[]): Promise<void> {
    const listed = new Map(found.slice(0, nodesMax).map((node) => [trimmed(node.url), node]));
    for (const [url, node] of this.byUrl) {
      if (node.found === undefined || node.found.isNear || listed.has(url)) {
        if (node.forgetAtMs) node.checkAtMs = node.forgetAtMs = 0;
        node.found = listed.get(url);
        if (node.found?.isNear && node.isConfigured) node.latencyMs = 0;
        continue;
      }
      // Keep an unlisted node for a while: it may be restarting, or be partitioned from the node that sent the list. If
      // all listed nodes fail, it is the only way back to the cluster.
      const isBeingChecked = node.forgetAtMs > 0 && node.checkAtMs === Infinity;
      node.forgetAtMs ||= Date.now() + unlistedMaxAgeMs;
      const isStale = Date.now() > node.forgetAtMs || this.byUrl.size > nodesMax;
      if (isStale && !node.isUp && !node.isConfigured) this.byUrl.delete(url);
      else if (!isBeingChecked) {
        node.isUp = false;
        node.checkAtMs = 0;
        void this.#check(node, unlistedCheckMaxMs);
      }
    }
    for (const [url, node] of listed) {
      if (!this.byUrl.has(url) && this.#options.mayCall(url)) this.#add(url, false).found = node;
      for (const stream of node.leads ?? []) this.#onLeader(stream, url);
    }
    if (this.byUrl.size > 1) await Promise.all(this.all.map((node) => this.#check(node)));
  }

  /** Checks the identity of a node that is not known to be reachable. */
  async #check(node: Node, maxMs = checkMaxMs): Promise<void> {
    const beginMs = Date.now();
    if (beginMs < node.checkAtMs || node.isReachable || (node.isUp && node.found === undefined)) return;
    const { signal } = this.#background ?? new AbortController();
    node.checkAtMs = isWorkerd ? beginMs + resolveSoonMs : Infinity;
    try {
      // Node warns of a leak if more than ten checks listen to one signal.
      const identity = await identityAt(this.#clientOf(node), AbortSignal.any([signal]), maxMs);
      const isRight = identity !== undefined && identity === (node.found?.identity ?? identity);
      node.checked(Date.now(), isRight ? Date.now() - beginMs : identity === undefined ? "starting" : "foreign");
      if (isRight) this.recoveries += 1;
    } catch (error) {
      if (signal.aborted) node.checkAtMs = 0;
      else node.checked(Date.now(), "nothing");
      // Other errors may come from a server that does respond, such as a proxy that doesn't forward this request.
      if (signal.aborted || (error as RequestError).code !== Code.DeadlineExceeded) return;
      node.transport = this.#options.transportOf(node.url);
      // The open calls would hang forever, unless it is this process that has stalled.
      if (Date.now() < beginMs + maxMs + stallMinMs) for (const each of node.tries) each.abort(stoppedResponding(node));
    }
  }

  /** Its calls go to this node only. */
  #clientOf(node: Node): NodeClient {
    return createClient({
      unary: (method, signal, timeoutMs, header, input) =>
        race(this.prober, { method: method.name, input: {}, signal, node }, (_, begin) =>
          begin(node).send((own) => node.transport.unary(method, own, timeoutMs, header, input)),
        ),
      stream: (...call) => node.transport.stream(...call),
    });
  }
}

export function trimmed(url: string): string {
  return url.replace(/\/+$/, "");
}
