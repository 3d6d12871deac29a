import { systemClock } from "../../src/host/clock.ts";
import type { Exchange } from "../../src/http/exchange.ts";
import { FetchExchange } from "../../src/http/fetch-exchange.ts";

/** The exchange of a request without headers, for tests that call a handler directly. */
export function bareExchange(): Exchange {
  const options = { clock: systemClock, answerStallMaxMs: 60_000, url: "/", remoteAddress: "127.0.0.1" };
  return new FetchExchange(new Request("http://localhost/"), options);
}
