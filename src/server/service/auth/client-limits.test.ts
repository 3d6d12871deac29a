import assert from "node:assert/strict";
import { test } from "node:test";
import { ManualClock } from "../../../../test/support/manual-clock.ts";
import { FetchExchange } from "../../../http/fetch-exchange.ts";
import { Http2Exchange } from "../../../http/http2-exchange.ts";
import { defaultLimits } from "../../../model/limits.ts";
import type { Arrival, Callers } from "./callers.ts";
import { ClientLimits } from "./client-limits.ts";

const options = { clock: new ManualClock(), answerStallMaxMs: 60_000, url: "/", remoteAddress: "192.0.2.1" };

/** Tokens are checked only at `endChecks`. Calls have 8 MB, so the large unchecked requests of one address have 1.5 MB. */
function slowChecks() {
  const checks: (() => void)[] = [];
  const callers = {
    of() {},
    isVerified: (header: string) => header === "verified",
    admit: (_: Arrival, serve: () => void) => checks.push(serve),
  } as unknown as Callers;
  const clients = new ClientLimits({
    ...options,
    limits: defaultLimits,
    callsMaxBytes: 8e6,
    callers,
    proxies: undefined,
  });
  const admit = (request: Arrival) => {
    const outcomes: string[] = [];
    const reject = (error: unknown) =>
      outcomes.push(/open_calls_max_bytes/.test(String(error)) ? "rejected" : String(error));
    clients.admit(request, () => outcomes.push("served"), reject);
    return outcomes;
  };
  const endChecks = () => {
    for (const end of checks.splice(0)) end();
  };
  return { admit, endChecks };
}

function upload(authorization = "new", remoteAddress = options.remoteAddress, length = "500000"): FetchExchange {
  const headers = { authorization, "content-length": length };
  return new FetchExchange(new Request("http://localhost/", { headers }), { ...options, remoteAddress });
}

test("requests count until their tokens are checked, even after a disconnect, and leave room for other callers", () => {
  const { admit, endChecks } = slowChecks();
  for (const request of [upload(), upload(), upload()]) {
    assert.deepEqual(admit(request), []);
    request.destroy();
  }
  const outcomes = [upload(), upload("new", "192.0.2.2"), upload("verified"), upload("new", undefined, "100")].map(
    admit,
  );
  endChecks();
  assert.deepEqual(outcomes, [["rejected"], ["served"], ["served"], ["served"]]);
  assert.deepEqual(admit(upload()), []);
});

test("a request is rejected if its body outgrows the memory while its token is checked", () => {
  const { admit, endChecks } = slowChecks();
  const head = { bytes: 100, header: () => "new" };
  const outcomes = [1, 3].map((streamId) => {
    const request = new Http2Exchange(streamId, head as never, false, options as never);
    request.onData(new Uint8Array(500_000));
    const outcome = admit(request);
    request.onData(new Uint8Array(500_000));
    return outcome;
  });
  endChecks();
  assert.deepEqual(outcomes, [["served"], ["rejected"]]);
});

test("a client is forgotten once it has nothing open and its whole allowance", async () => {
  const clock = new ManualClock();
  const clients = new ClientLimits({
    clock,
    limits: { ...defaultLimits, clientRequestsMaxPerS: 10, clientAppendsMaxBytesPerS: 10 },
    callsMaxBytes: 8e6,
    callers: { of() {} } as never,
    proxies: undefined,
  });
  const call = (host: number) => {
    const request = upload("", `192.0.2.${host}`);
    clients.admitAnonymous(request, () => {}, assert.ifError);
    return request;
  };
  const requests = [0, 1, 2, 3, 4].map(call);
  const usages = requests.map(({ client }) => client);
  for (const request of requests.slice(1)) request.destroy();
  clients.connected("192.0.2.1");
  usages[2]?.requests.take(100, clock.monotonicMs());
  usages[3]?.appendedBytes.take(100, clock.monotonicMs());
  await clock.pass(9_500);
  call(5);
  const areKept = usages.map((usage, host) => call(host).client === usage);
  assert.deepEqual(areKept, [true, true, true, true, false]);
});
