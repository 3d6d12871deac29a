/** Caching of reads, including those that race with an append. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { temporaryFolder } from "../support/data-folder.ts";
import { ask, Credentials, startSecuredNode } from "./support/secured-node.ts";
import { gatedNode } from "./support/slow-streams.ts";

const gated = gatedNode();
const folder = temporaryFolder();

test("a partial response is not cacheable, even if its range filled up during the read", async () => {
  const records = `${gated.node.url}/v1/streams/filling/records`;
  const append = async () => {
    const response = await fetch(records, { method: "POST", body: "a record" });
    const { streamId } = (await response.json()) as { streamId: string };
    return streamId;
  };
  const streamId = await append();
  const read = async () => {
    const response = await fetch(`${records}?from=0&end=2&format=json&stream_id=${streamId}`);
    await response.arrayBuffer();
    const { headers } = response;
    return [response.status, headers.get("tailrace-next-offset"), headers.get("cache-control")];
  };
  gated.gate.afterRead = async () => {
    gated.gate.afterRead = () => Promise.resolve();
    await append();
  };
  assert.deepEqual(await read(), [200, "1", "private, no-store"]);
  assert.deepEqual(await read(), [200, "2", "public, max-age=31536000, immutable"]);
});

test("with an access policy, only public streams are cacheable", { timeout: 60_000 }, async () => {
  const known = await Credentials.create(folder);
  const alice = await known.token("alice");
  const rights = { subject: "*", allow: ["append", "create", "read"], streams: ["*"] } as const;
  const open = { subject: "anonymous", allow: ["read"], streams: ["news"] } as const;
  const node = await startSecuredNode(known, { roles: new Map(), rules: [rights, open] });
  const cachingOf = async (stream: string) => {
    const records = `/v1/streams/${stream}/records`;
    const { streamId } = JSON.parse((await ask(node.url, { method: "POST", path: records, body: "a" }, alice)).body);
    const message = JSON.stringify({ stream, start: { offset: "0" }, endOffset: "1", streamId });
    const byGet = new URLSearchParams({ connect: "v1", encoding: "json", message });
    const paths = [
      `${records}?from=0&end=1&format=json&stream_id=${streamId}`,
      `/tailrace.v1.LogService/Read?${byGet}`,
    ];
    const answers = await Promise.all(paths.map((path) => ask(node.url, { method: "GET", path }, alice)));
    return answers.map(({ status, headers }) => [status, headers["cache-control"]]);
  };
  const forAll = [200, "public, max-age=3600, immutable"];
  const forNone = [200, "private, no-store"];
  assert.deepEqual(await cachingOf("news"), [forAll, forAll]);
  assert.deepEqual(await cachingOf("invoices"), [forNone, forNone]);
  node.permissions.use({ roles: new Map(), rules: [rights] });
  assert.deepEqual(await cachingOf("news"), [forNone, forNone]);
  await node.close();
});
