/** The log lines of failed requests contain the requests' ids. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { startAuditedNode } from "../../protocols/support/audited-node.ts";
import { ask, Credentials } from "../../protocols/support/secured-node.ts";
import { gated } from "../../protocols/support/slow-streams.ts";
import { startTestNode } from "../../protocols/support/test-node.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { until } from "../../support/until.ts";
import { callerSpan, type LogLine, restAppend } from "./support/traces.ts";

const slow = { timeout: 60_000 };
const readQuery = new URLSearchParams({ connect: "v1", encoding: "json", message: '{"stream":"a"}' });
const folder = temporaryFolder();

test("an internal error is logged with the ids of its request", slow, async () => {
  const node = await startTestNode({
    wrap(inner) {
      const { streams, gate } = gated(inner);
      gate.beforeAppend = () => Promise.reject(new Error("a bug"));
      return streams;
    },
  });
  const caller = callerSpan();
  const { headers } = await restAppend(node.url, "orders", caller.headers).finally(node.close);
  assert.deepEqual(
    node.logged.map((line: LogLine) => [line["msg"], line["requestId"], line["traceId"]]),
    [["Internal error in a call", headers.get("tailrace-request-id"), caller.traceId]],
  );
});

test("a rejected call has its ids in its audit line and in its debug line", slow, async () => {
  const known = await Credentials.create(folder);
  const node = await startAuditedNode(folder, known, { blocked: ["cert:blocked"], roles: new Map(), rules: [] }, ["a"]);
  try {
    for (const name of ["blocked", "denied"]) {
      const credential = await known.certificate(name);
      for (const path of ["/v1/streams/a/records", `/tailrace.v1.LogService/Read?${readQuery}`]) {
        const { traceId, headers } = callerSpan();
        await ask(node.url, { method: "GET", path }, { ...credential, headers });
        const lines = () => node.lines.map((line) => JSON.parse(line)).filter((line) => line.traceId === traceId);
        await until(() => lines().length === 2);
        const audit = lines().find((line) => "audit" in line);
        assert.deepEqual(
          lines().map(({ requestId }) => requestId),
          [audit.audit.requestId, audit.audit.requestId],
        );
      }
    }
  } finally {
    await node.close();
  }
});
