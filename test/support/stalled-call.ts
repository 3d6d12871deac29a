import { type Clock, systemClock } from "../../src/host/clock.ts";
import { FetchExchange } from "../../src/http/fetch-exchange.ts";
import { ClientUsage } from "../../src/model/client-usage.ts";
import { defaultLimits } from "../../src/model/limits.ts";
import { Call } from "../../src/server/service/call/call.ts";

/** A call of a client that never finishes its request, and reads nothing of the response. */
export function stalledCall(client = "", clock: Clock = systemClock): Call<FetchExchange> {
  const request = new Request("http://localhost/", { method: "POST", body: "x" });
  const exchange = new FetchExchange(request, { clock, answerStallMaxMs: 60_000, url: "/", remoteAddress: "" });
  exchange.client = new ClientUsage(client, defaultLimits, 0);
  const call = new Call("1", "LogService/Read", exchange);
  exchange.whenClosed(() => call.end("canceled"));
  return call;
}
