/** A program that traces one failed append, and exports its spans to the collector at the given URL. */
import { pino } from "pino";
import { systemClock } from "../../../../src/host/clock.ts";
import { NodeTracer } from "../../../../src/trace/tracer.ts";

const [, , endpoint = "", nodeId = ""] = process.argv;
const tracer = new NodeTracer({ endpoint, clock: systemClock, logger: pino({ level: "silent" }), isInCluster: false });
tracer.start(nodeId);
const span = tracer.call("call", { header: () => undefined }, true);
span?.set({ "tailrace.stream": "s".repeat(300), "tailrace.bytes": 7, "tailrace.peer": undefined });
span?.queued();
span?.end(new Error("the disk is full"));
await tracer.close(Number.POSITIVE_INFINITY);
