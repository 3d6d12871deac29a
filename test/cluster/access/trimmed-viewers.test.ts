/** A caller with only `view` gets no trimmed record and no replaced snapshot. Of two nodes, one has the streams. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { after, before, test } from "node:test";
import { toBinary } from "@bufbuild/protobuf";
import { parsePolicy } from "../../../src/access/policy.ts";
import { present } from "../../../src/base/assert.ts";
import { connect, type Tailrace, text } from "../../../src/client/index.ts";
import { systemClock } from "../../../src/host/clock.ts";
import { OpenCalls } from "../../../src/server/service/auth/open-calls.ts";
import { Permissions } from "../../../src/server/service/auth/permissions.ts";
import { Form } from "../../../src/wire/gen/tailrace/v1/log_pb.ts";
import { type Batch, BatchSchema } from "../../../src/wire/gen/tailrace/v1/record_pb.ts";
import { Credentials, issuer } from "../../protocols/support/secured-node.ts";
import { runCli } from "../../support/cli.ts";
import { JsonRpcs } from "../../support/fork-cases.ts";
import { needsRelease, thirdReleasedCommit } from "../../support/released.ts";
import { releasedProgram } from "../../support/released-program.ts";
import { until } from "../../support/until.ts";
import { temporaryFolder } from "../support/node.ts";
import { newCluster, ServedNode } from "../support/served-node.ts";

const options = { timeout: 120_000 };
const released = releasedProgram(thirdReleasedCommit);
const start = { at: { case: "earliest", value: true } } as const;
let folder: string;
let known: Credentials;
let nodes: { node: ServedNode; permissions: Permissions; client: Tailrace }[];
const holder = () => present(nodes[0], "it has started");
const other = () => present(nodes[1], "it has started");
const rpcs = new JsonRpcs(() => holder().node.url);

function allow(...operations: readonly ("view" | "read")[]): void {
  for (const [at, operation] of operations.entries()) {
    const rule = {
      subject: "anonymous",
      allow: [operation, "append", "create", "configure", "delete"],
      streams: ["*"],
    };
    nodes[at]?.permissions.use(
      parsePolicy(JSON.stringify({ rules: [rule, { ...rule, subject: `jwt:${issuer}:al` }] })),
    );
  }
}

const markersIn = (bytes: string) => bytes.match(/<[a-z]{3,}>/g)?.join("") ?? "";
const markersOf = (batches: readonly Batch[]) =>
  markersIn(Buffer.concat(batches.map((batch) => toBinary(BatchSchema, batch))).toString("latin1"));

async function read({ services }: Tailrace, form: Form, startIndex?: bigint): Promise<string> {
  return markersOf((await services.log.read({ stream: "s", start, form, startIndex })).batches);
}

async function tail({ services }: Tailrace, form: Form): Promise<string> {
  const batches: Batch[] = [];
  for await (const { frame } of services.log.tail({ streams: [{ stream: "s", start, endOffset: 5n }], form }))
    if (frame.case === "batch") batches.push(frame.value);
  return markersOf(batches);
}

async function appendWithReceipt(value: string): Promise<void> {
  fs.writeFileSync(path.join(folder, value), JSON.stringify(await rpcs.append("s", [`<${value}>`])));
}

async function verify(receipt: string, program?: string[]): Promise<string> {
  const args = ["verify", "s", "--receipt", path.join(folder, receipt)];
  const { code, stdout, stderr } = await runCli(holder().node.url, args, undefined, program);
  assert.equal(code, 0, `${stdout}${stderr}`);
  return stdout.toString();
}

before(async () => {
  folder = await temporaryFolder();
  known = await Credentials.create(folder);
  const cluster = await newCluster(folder, ["a", "b"]);
  cluster.place = () => ["a"];
  cluster.useFeature = async () => {};
  const starts = cluster.ids.map(async (id) => {
    const permissions = new Permissions();
    const node = await ServedNode.start(cluster, id, 1, {
      permissions,
      tokens: known.verifier(systemClock),
      openCalls: new OpenCalls(systemClock, permissions),
    });
    return { node, permissions, client: connect(node.url, { picker: "configured", resolver: async function* () {} }) };
  });
  nodes = await Promise.all(starts);
  allow("read", "read");
  await rpcs.create("s", ["<first>"]);
  await rpcs.setSnapshot("s", 1, "<oldest>");
  await rpcs.append("s", ["<trimmed>", "<kept>"]);
  await appendWithReceipt("next");
  await rpcs.setSnapshot("s", 4, "<replaced>");
  await rpcs.setSnapshot("s", 4, "<current>");
  await appendWithReceipt("last");
  await rpcs.trim("s", 2);
}, options);
after(async () => {
  await Promise.all(nodes.map(({ node, client }) => client.close().then(() => node.kill())));
  fs.rmSync(folder, { recursive: true });
});

test("reads and tails withhold them in every form, even if only one of two nodes does so", options, async () => {
  const records = "<kept><next><last>";
  // A node that allows `read` sends all bytes, like an older one.
  for (const [{ client }, atHolder, atOther, stored] of [
    [holder(), "view", "view", "<kept><next><current><last>"],
    [other(), "view", "view", records],
    [other(), "read", "view", records],
    [other(), "view", "read", "<kept><next><current><last>"],
  ] as const) {
    allow(atHolder, atOther);
    for (const form of [Form.UNSPECIFIED, Form.PAYLOAD, Form.STORED]) {
      const got = [await read(client, form), await read(client, form, 0n), await tail(client, form)];
      assert.deepEqual(got, Array(3).fill(form === Form.STORED ? stored : records));
    }
    const offsets: string[] = [];
    for await (const { offset, value } of client.stream("s", { codec: text }).read()) offsets.push(offset + value);
    assert.deepEqual(offsets, ["2<kept>", "3<next>", "4<last>"]);
  }
});

test("a scope with only view withholds them, though the policy allows read", options, async () => {
  allow("read", "read");
  await until(async () => {
    // Only the catalogue's leader accepts the change.
    await Promise.allSettled(
      nodes.map(({ node }) => node.local.meta.append({ kind: "featureUsed", feature: "scopes" })),
    );
    return nodes.every(({ node }) => node.local.catalogue.uses("scopes"));
  });
  const { headers } = await known.token("al", { tailrace_scope: [{ allow: ["view"], streams: ["s"] }] });
  for (const { client } of nodes) {
    const { batches } = await client.services.log.read({ stream: "s", start, form: Form.PAYLOAD }, { headers });
    assert.equal(markersOf(batches), "<kept><next><last>");
  }
});

test("no other way returns them", options, async () => {
  allow("view", "view");
  for (const { node, client } of nodes) {
    for (const target of ["streams/s/records?format=text", "stream/s?offset=-1"])
      assert.equal(markersIn(await (await fetch(`${node.url}/v1/${target}`)).text()), "<kept><next><last>");
    const { streams } = client.services;
    await assert.rejects(streams.readLog({ name: "s", endIndex: 3n }), /unauthenticated|denied/);
    await assert.rejects(streams.forkStream({ name: "f", source: "s" }), /unauthenticated|denied/);
  }
  await rpcs.create("emptied", ["<trimmed>"]);
  await rpcs.setSnapshot("emptied", 1, "<dropped>");
  const { streams, log } = holder().client.services;
  await streams.trimStream({ name: "emptied", logStart: 1n, dropSnapshot: true });
  assert.equal((await streams.getStream({ name: "emptied", previewBytes: 99 })).stream?.preview, undefined);
  assert.equal((await streams.getSnapshot({ name: "emptied" })).value.length, 0);
  assert.equal(markersOf((await log.read({ stream: "emptied", start, form: Form.STORED })).batches), "");
});

test("a tail withholds them once its caller has lost read", options, async () => {
  allow("read", "read");
  await rpcs.create("live", ["<one>"]);
  const batches: Batch[] = [];
  const streams = [{ stream: "live", start, endOffset: 2n }];
  for await (const { frame } of other().client.services.log.tail({ streams, form: Form.STORED })) {
    if (frame.case !== "batch") continue;
    batches.push(frame.value);
    if (markersOf([frame.value]) !== "<one>") continue;
    allow("read", "view");
    await rpcs.setSnapshot("live", 1, "<replaced>");
    await rpcs.setSnapshot("live", 1, "<current>");
    await rpcs.append("live", ["<two>"]);
  }
  assert.equal(markersOf(batches), "<one><two>");
});

test(
  "receipts are verified from the first batch with read, and from the last withheld one with view",
  options,
  async () => {
    allow("read", "read");
    assert.equal(await read(other().client, Form.STORED), "<trimmed><kept><next><replaced><current><last>");
    assert.match(await verify("last"), /the digest matches\n$/);
    allow("view", "view");
    assert.match(await verify("last"), /Earlier batches are not covered/);
  },
);

test("an earlier release verifies a viewer's receipt after a trim", {
  ...options,
  ...needsRelease(thirdReleasedCommit),
}, async () => {
  allow("view", "view");
  assert.match(await verify("next", released), /^proven/);
});
