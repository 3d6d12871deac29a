/** Streams that close and expire in a cluster, through any node, and during an upgrade from release 1e7a800. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { clusterOperations, streamOperations } from "../../../src/access/operations.ts";
import { withClient } from "../../../src/cli/common/connection.ts";
import { connect, text } from "../../../src/client/index.ts";
import type { Cluster } from "../../support/cluster.ts";
import { EventReader } from "../../support/events.ts";
import { eventually } from "../../support/eventually.ts";
import { longTest } from "../../support/long.ts";
import { cliCommand } from "../../support/node-process.ts";
import { needsRelease, secondReleasedCommit } from "../../support/released.ts";
import { releasedProgram } from "../../support/released-program.ts";
import { until } from "../../support/until.ts";
import { withCluster } from "../../support/with-cluster.ts";
import { isGone, rest } from "../support/rest-calls.ts";
import { SteadyWriter } from "../support/steady-writer.ts";

const timeout = 400_000;
const threeNodes = { nodes: ["n0", "n1", "n2"], args: ["--retention-interval", "1s"] };

test("every node reports a close and renews a stream, with or without a replica", { timeout }, () =>
  withCluster(threeNodes, async (cluster) => {
    const all = [0, 1, 2];
    await rest(cluster.node(1), "PUT", "defaults?prefix=one/", '{"replicationFactor": 1}');
    for (const ending of ["last", undefined]) {
      const target = `streams/one/${ending}/records`;
      await rest(cluster.node(2), "POST", target, "a");
      const readers = await Promise.all(
        all.map((at) => EventReader.open(`${cluster.node(at).url}/v1/${target}?from=latest`)),
      );
      const working = all.map(async (at) => {
        await using client = connect(cluster.node(at).url, { picker: "configured" });
        await client.stream(`one/${ending}`).work("g", () => {});
      });
      await rest(cluster.node(0), "POST", `${target}?close=true`, ending);
      await Promise.all([...readers.map(({ ended }) => ended), ...working]);
      for (const reader of readers)
        assert.deepEqual([reader.values, reader.of("end").length], [ending ? [ending] : [], 1]);
      for (const at of all) {
        assert.equal((await rest(cluster.node(at), "GET", target)).closed, true);
        assert.equal((await rest(cluster.node(at), "POST", target, "late")).reason, "REASON_STREAM_CLOSED");
      }
    }

    // Each stream is read at one node only, from its creation on. The unread one has twice the lifetime, and goes first.
    await rest(cluster.node(1), "PUT", "defaults?prefix=brief/", '{"replicationFactor": 1, "idleTtlS": 6}');
    let [created, isUnreadGone] = [0, false];
    const keepReading = async (at: number) => {
      const target = `streams/brief/read-at-${at}/records`;
      await rest(cluster.node(at), "POST", target, "a");
      for (created++; !isUnreadGone; await sleep(300))
        assert.equal((await rest(cluster.node(at), "GET", target)).status, 200);
    };
    const leaveUnread = async () => {
      await until(() => created === all.length);
      await rest(cluster.node(0), "POST", "streams/brief/unread/records?idle_ttl=12&close=true", "a");
      await until(() => isGone(cluster.node(1), "brief/unread"));
      isUnreadGone = true;
    };
    await Promise.all([...all.map(keepReading), leaveUnread()]);
    await until(async () => (await rest(cluster.node(2), "GET", "streams?prefix=brief/")).streams.length === 0);
  }),
);

longTest("closes, sequences and expiry outlast the leader, and a node joins a trimmed catalogue", { timeout }, () =>
  withCluster(threeNodes, async (cluster) => {
    await rest(cluster.node(0), "POST", "streams/closed/records?close=true", "a");
    await rest(cluster.node(0), "POST", "streams/sequenced/records?writer_sequence=5", "a");
    await rest(cluster.node(0), "POST", "streams/idle/records?idle_ttl=5", "a");
    await fillCatalogue(cluster);
    for (const at of [0, 1, 2]) {
      await cluster.node(at).end("SIGKILL");
      const other = (at + 1) % 3;
      assert.equal(
        (await rest(cluster.node(other), "POST", "streams/closed/records", "b")).reason,
        "REASON_STREAM_CLOSED",
      );
      const stale = await rest(cluster.node(other), "POST", "streams/sequenced/records?writer_sequence=4", "b");
      assert.equal(stale.reason, "REASON_STALE_WRITER_SEQUENCE");
      await cluster.node(at).restart();
    }
    await until(() => isGone(cluster.node(0), "idle"));
    await cluster.add([{ id: "n3" }]);
    await cluster.start(["n3"]);
    await eventually(async () => {
      const listed = (await rest(cluster.node(3), "GET", "streams")).streams as { name: string; closed: boolean }[];
      assert.deepEqual(
        listed.map(({ name, closed }) => [name, closed]),
        [
          ["closed", true],
          ["sequenced", false],
        ],
      );
    });
  }),
);

/** Grows `_meta` until it is trimmed. A long policy is its largest kind of entry. This one allows everything. */
async function fillCatalogue(cluster: Cluster): Promise<void> {
  const padding = Array.from({ length: 900 }, (_, at) => `${at}`.padEnd(250, "x"));
  const rules = [
    { subject: "anonymous", allow: clusterOperations },
    { subject: "anonymous", allow: streamOperations, streams: ["*"] },
    { subject: "anonymous", allow: ["read"], streams: ["_meta"] },
    { subject: "cert:nobody", allow: ["read"], streams: padding },
  ];
  let failure: unknown;
  await withClient(cluster.node(0).url, async ({ access }) => {
    const setPolicy = async () => {
      const expectedVersion = (await access.getPolicy({})).policy?.version ?? 0n;
      await access.setPolicy({ policy: JSON.stringify({ rules }), expectedVersion });
    };
    const isTrimmed = async () => {
      // Leaders may change meanwhile.
      failure = await setPolicy().catch((error: unknown) => error);
      const { status, logStart } = await rest(cluster.node(0), "GET", "streams/_meta");
      assert.equal(status, 200);
      return logStart !== "0";
    };
    await until(isTrimmed, () => `${failure}`);
  });
}

const withRelease = { timeout, ...needsRelease(secondReleasedCommit) };

longTest(
  "under load, the features wait for the last upgrade, and a downgrade works until their first use",
  withRelease,
  () => {
    const released = releasedProgram(secondReleasedCommit);
    return withCluster({ ...threeNodes, program: released }, async (cluster) => {
      const client = connect(cluster.urls);
      const stream = client.stream("load", { codec: text });
      const writer = new SteadyWriter("load", ({ sequence }) => stream.append(String(sequence)));
      const restart = async (at: number, program: readonly string[] = cliCommand) => {
        await cluster.node(at).restart({ program });
        await writer.appendMore();
      };
      const attempts = async (at: number) => [
        await rest(cluster.node(at), "POST", "streams/load/records?close=true"),
        await rest(cluster.node(at), "POST", "streams/load/records?writer_sequence=1", "x"),
        await rest(cluster.node(at), "POST", "streams/new/records?idle_ttl=1h", "x"),
        await rest(cluster.node(at), "PUT", "streams/new", '{"contentType": "text/plain"}'),
        await rest(cluster.node(at), "PUT", "defaults?prefix=a/", '{"retentionAgeS": 60}'),
        await rest(cluster.node(at), "POST", "forks?source=load&name=new"),
      ];
      await writer.appendMore();
      await restart(0);
      for (const { message } of await attempts(0)) assert.match(message, /can't: n1 \(version .*n2 \(version/);
      const atOldNode = connect(cluster.node(1).url, { picker: "configured" }).stream("ignored", { idleTtlMs: 60_000 });
      await assert.rejects(atOldNode.create(), /too old. It has created the stream without them/);
      await restart(1);
      for (const { message } of await attempts(1)) assert.match(message, /can't: n2 \(version [^,]*$/);
      await restart(2);
      await rest(cluster.node(2), "POST", "streams/plain/records", "x");
      const unused = [
        await rest(cluster.node(2), "POST", "streams/new/records?expires_at=2020-01-01T00:00:00Z", "x"),
        await rest(cluster.node(2), "POST", "streams/new/records?content_type=application/json", "x"),
        await rest(cluster.node(2), "DELETE", "defaults?prefix=a/"),
      ];
      assert.deepEqual(
        unused.map(({ status }) => status),
        [400, 400, 200],
      );
      await restart(1, released);
      assert.deepEqual(
        [(await rest(cluster.node(1), "GET", "streams/plain")).highWatermark, await isGone(cluster.node(1), "new")],
        ["1", true],
      );
      await restart(1);
      await writer.stop();

      await stream.close();
      const values: string[] = [];
      for await (const { value } of stream.read({ follow: true })) values.push(value);
      assert.deepEqual(
        values,
        Array.from({ length: writer.acknowledged }, (_, at) => String(at)),
      );
      const { cluster: facts } = await client.services.cluster.getServers({});
      assert.deepEqual(facts?.downgrade?.blockedBy, ["lifecycle"]);
      await client.close();
    });
  },
);
