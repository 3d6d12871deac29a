import assert from "node:assert/strict";
import { IncomingMessage, ServerResponse } from "node:http";
import { Socket } from "node:net";
import { test } from "node:test";
import { systemClock } from "../../../host/clock.ts";
import { NodeExchange } from "../../../http/node-exchange.ts";
import { Call } from "./call.ts";

test("a forwarded call keeps its client's address and is not forwarded again; forged headers are ignored", () => {
  const incoming = new IncomingMessage(new Socket());
  incoming.httpVersion = "1.1";
  Object.assign(incoming.headers, { "tailrace-forwarded": "b", "tailrace-forwarded-for": "10.0.0.9" });
  const exchange = () => {
    return new NodeExchange(incoming, new ServerResponse(incoming), { clock: systemClock, answerStallMaxMs: 1000 });
  };
  const passedOn = new Call("1", "r", Object.assign(exchange(), { isForwarded: true }));
  assert.deepEqual([passedOn.routing, passedOn.address], ["forwarded", "10.0.0.9"]);
  const direct = new Call("2", "r", exchange());
  assert.deepEqual([direct.routing, direct.address], ["pass_on", ""]);
  direct.refuseElsewhere();
  passedOn.refuseElsewhere();
  assert.deepEqual([direct.routing, passedOn.routing], ["refuse", "forwarded"]);
});

test("a trace is forwarded with its state, unless the values can't be sent or there is no trace", () => {
  const traceparent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
  const traceOf = (headers: Record<string, string>) => {
    const incoming = new IncomingMessage(new Socket());
    incoming.httpVersion = "1.1";
    Object.assign(incoming.headers, headers);
    const options = { clock: systemClock, answerStallMaxMs: 1000 };
    return new Call("1", "r", new NodeExchange(incoming, new ServerResponse(incoming), options)).trace;
  };
  assert.deepEqual(traceOf({ traceparent, tracestate: "a=1,b=2" }), { traceparent, tracestate: "a=1,b=2" });
  assert.deepEqual(traceOf({ traceparent, tracestate: "a=\u0001" }), { traceparent });
  assert.equal(traceOf({ tracestate: "a=1" }), undefined);
});
