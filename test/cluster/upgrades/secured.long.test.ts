/**
 * A secured cluster goes from the second release to this version and back, one node at a time, under load. Its policy,
 * access token and dead-letter route were stored by the release.
 */
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import * as path from "node:path";
import { test } from "node:test";
import type { DescMethod, JsonObject } from "@bufbuild/protobuf";
import { pause } from "../../../src/client/common/retry.ts";
import { ConsumerService } from "../../../src/wire/gen/tailrace/v1/consumer_pb.ts";
import { LogService } from "../../../src/wire/gen/tailrace/v1/log_pb.ts";
import {
  ask,
  bearer,
  type Credential,
  Credentials,
  RpcCaller,
  type RpcProtocol,
} from "../../protocols/support/secured-node.ts";
import { runCli } from "../../support/cli.ts";
import { startCluster } from "../../support/cluster.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { cliCommand } from "../../support/node-process.ts";
import { needsRelease, secondReleasedCommit, unpackReleased } from "../../support/released.ts";
import { until } from "../../support/until.ts";
import { SteadyWriter } from "../support/steady-writer.ts";

const options = {
  ...needsRelease(secondReleasedCommit),
  timeout: 600_000,
};
const retryEveryMs = 100;
const protocols = ["gRPC", "gRPC-Web", "Connect JSON"] as const;

test("a secured cluster of the second release is upgraded and downgraded under load", options, async () => {
  const root = temporaryFolder();
  const sources = temporaryFolder();
  unpackReleased(sources, secondReleasedCommit);
  const released = [process.execPath, path.join(sources, "src", "cli", "main.ts")];
  const known = await Credentials.create(path.join(root, "certs"));
  const { authority } = known;
  await using cluster = await startCluster({ nodes: 3, tls: authority, program: released });
  const { urls } = cluster;

  const admin = authority.write("admin", await authority.make({ kind: "client", name: "admin", roles: ["admin"] }));
  const administer = async (...args: string[]) => {
    const files = ["--ca", authority.ca, "--cert", admin.cert, "--key", admin.key];
    const { code, stdout, stderr } = await runCli(urls[0] ?? "", [...args, ...files], undefined, released);
    assert.equal(code, 0, stderr);
    return stdout.toString().trim();
  };
  await administer("acl", "allow", "cert:worker", "append,read,create", "*");
  const token = bearer(
    known.none,
    await administer("tokens", "create", "--allow", "append,create", "--streams", "from/*"),
  );
  await administer("streams", "create", "jobs");
  await administer("streams", "create", "failed");
  await administer(
    "groups",
    "set",
    "jobs",
    "workers",
    "--dead-letters",
    "failed",
    "--deliveries",
    "1",
    "--lease",
    "1s",
  );
  const worker = await known.certificate("worker");

  const writers = urls.map((url, at) => writerAt({ url, protocol: protocols[at] ?? "gRPC", credential: token }));
  const valuesOf = async (url: string, stream: string) => {
    const target = `/v1/streams/${encodeURIComponent(stream)}/records?format=text&consistency=linearizable`;
    return (await ask(url, { method: "GET", path: target }, worker)).body;
  };
  let jobs = 0;
  const serves = async (url: string) => {
    await Promise.all(writers.map((writer) => writer.appendMore()));
    const denied = await ask(url, { method: "POST", path: "/v1/streams/jobs/records", body: "no" }, token);
    assert.equal(denied.status, 403, denied.body);
    // A job that is received but never acknowledged takes the route to the dead letters.
    const target = { url, protocol: "gRPC", credential: worker } as const;
    const job = `job ${jobs++}`;
    await callUntilAnswered(target, LogService.method.append, appendOf("jobs", job, randomBytes(16), 0));
    await until(async () => {
      await callUntilAnswered(target, ConsumerService.method.receiveRecords, {
        stream: "jobs",
        group: "workers",
        waitMs: 300,
      });
      return (await valuesOf(url, "failed")).includes(`${job}\n`);
    });
  };
  for (const program of [cliCommand, released]) {
    for (const node of cluster.nodes) {
      assert.equal(await node.end("SIGTERM"), 0, node.output);
      await node.restart({ program });
      await serves(node.url);
    }
  }

  for (const writer of writers) await writer.stop();
  for (const { stream, acknowledged } of writers) {
    const expected = Array.from({ length: acknowledged }, (_, number) => `${number}\n`).join("");
    for (const url of urls) assert.equal(await valuesOf(url, stream), expected);
  }
});

interface Target {
  readonly url: string;
  readonly protocol: RpcProtocol;
  readonly credential: Credential;
}

/** Appends numbers at one node, as a producer. */
function writerAt(target: Target): SteadyWriter {
  const stream = `from/${new URL(target.url).port}`;
  return new SteadyWriter(stream, ({ id, sequence }) =>
    callUntilAnswered(target, LogService.method.append, appendOf(stream, `${sequence}`, id, sequence)),
  );
}

function appendOf(stream: string, value: string, id: Buffer, sequence: number): JsonObject {
  const records = [{ value: Buffer.from(value).toString("base64") }];
  return { stream, records, producer: { id: id.toString("base64"), sequence } };
}

/** Retries while the node is down or unavailable. Any other error of a node fails the test. */
async function callUntilAnswered(target: Target, method: DescMethod, request: JsonObject): Promise<void> {
  let last = "";
  const isAnswered = async () => {
    const caller = new RpcCaller(target.url, target.protocol, target.credential);
    const { error } = await caller.call(method, request).finally(() => caller.close());
    if (error === undefined) return true;
    last = `${error.code}: ${error.message}`;
    assert.ok(error.code === "unavailable" || error.detail === undefined, last);
    await pause(retryEveryMs);
    return false;
  };
  await until(isAnswered, () => last);
}
