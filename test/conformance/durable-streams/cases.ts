/**
 * The file that Vitest runs: the suite of the Durable Streams protocol, against the server at `DURABLE_STREAMS_URL`.
 * @module
 */
import "../../support/properties.ts";
import { runConformanceTests } from "@durable-streams/server-conformance-tests";

const baseUrl = process.env["DURABLE_STREAMS_URL"];
if (baseUrl === undefined) throw new Error("Set DURABLE_STREAMS_URL to the URL of a node");
runConformanceTests({ baseUrl, subscriptions: false });
