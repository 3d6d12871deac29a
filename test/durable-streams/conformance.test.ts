/** The protocol's own suite, on one node. `npm run test:conformance` also runs it on a cluster, and on each runtime. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { runOnStandaloneNode } from "../conformance/durable-streams/run.ts";
import { durableStreamsExceptions } from "../conformance/exceptions.ts";
import { judge } from "../conformance/outcomes.ts";
import { cliCommand } from "../support/node-process.ts";

test("a standalone node passes the suite of the Durable Streams protocol", { timeout: 600_000 }, async () => {
  const { summary, faults } = judge(await runOnStandaloneNode({ program: cliCommand }), durableStreamsExceptions);
  assert.ok(faults.length === 0, [summary, ...faults].join("\n"));
});
