import type { Logger } from "pino";
import { Counter, type Registry } from "prom-client";
import type { Clock } from "../../../host/clock.ts";
import type { TlsFailure } from "../../../http/tls-front.ts";

/** Each reason is logged at most once per interval. */
const logIntervalMs = 600_000;

/** Each text completes the log line "A client at ADDRESS ..." with the failure and a hint. */
const words: Readonly<Record<TlsFailure, string>> = {
  without_tls: "connected without TLS, which this port requires. Use https:// in the client's URL",
  unexpected_tls:
    "tried a TLS handshake, but this node has no certificate. Use http:// in the client's URL, " +
    "or start the node with --tls-cert and --tls-key",
  certificate_rejected:
    "rejected this node's certificate. Make the client trust the issuing authority, for example with tailrace --ca",
  disconnected:
    "disconnected during the TLS handshake or before its first request. Some load balancers probe ports that way. " +
    'Other clients may be rejecting this node\'s certificate: check its host names with "tailrace certs show"',
  handshake_failed: "failed the TLS handshake",
  proxy_header:
    "sent a header of the PROXY protocol that this node rejects. Check --proxy-protocol-from and the proxy's settings",
};

/** Counts the clients of the API port that can't connect because of TLS, and logs examples. */
export class TlsFailures {
  readonly #clock: Clock;
  readonly #logger: Logger;
  readonly #counter: Counter;
  readonly #loggedMs = new Map<TlsFailure, number>();

  constructor(registry: Registry, clock: Clock, logger: Logger) {
    this.#clock = clock;
    this.#logger = logger;
    this.#counter = new Counter({
      name: "tailrace_tls_failures_total",
      help: "Connections to the API port that ended without a request because of TLS, by reason",
      labelNames: ["reason"],
      registers: [registry],
    });
    for (const reason of Object.keys(words)) this.#counter.inc({ reason }, 0);
  }

  add(reason: TlsFailure, address: string, detail: string): void {
    this.#counter.inc({ reason });
    const nowMs = this.#clock.monotonicMs();
    if (nowMs - (this.#loggedMs.get(reason) ?? Number.NEGATIVE_INFINITY) < logIntervalMs) return;
    this.#loggedMs.set(reason, nowMs);
    const level = reason === "disconnected" ? "info" : "warn";
    const why = detail === "" ? "" : ` (${detail})`;
    this.#logger[level]({ address, reason }, `A client at ${address} ${words[reason]}${why}`);
  }
}
