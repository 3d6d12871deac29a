/** Streams that close and expire in a cluster, through any node, and during an upgrade from release 1e7a800. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { http2 } from "../../src/client/http2.ts";
import { connect, text } from "../../src/client/index.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { EventReader } from "../support/events.ts";
import { cliCommand } from "../support/node-process.ts";
import { hasReleased, secondReleasedCommit, unpackReleased } from "../support/released.ts";
import { unless } from "../support/skip.ts";
import { until } from "../support/until.ts";
import { Nodes } from "./support/nodes.ts";
import { SteadyWriter } from "./support/steady-writer.ts";

const timeout = 400_000;
const root = temporaryFolder();

test("every node reports a close and renews a stream, with or without a replica", { timeout }, () =>
  Nodes.run(root, cliCommand, async (nodes) => {
    const all = [0, 1, 2];
    await nodes.rest(1, "PUT", "defaults?prefix=one/", '{"replicationFactor": 1, "idleTtlS": 3}');
    for (const ending of ["last", undefined]) {
      const target = `streams/one/${ending}/records`;
      await nodes.rest(2, "POST", target, "a");
      const readers = await Promise.all(all.map((at) => EventReader.open(`${nodes.url(at)}/v1/${target}?from=latest`)));
      const working = all.map((at) =>
        connect(nodes.url(at), { picker: "configured" })
          .stream(`one/${ending}`)
          .work("g", () => {}),
      );
      await nodes.rest(0, "POST", `${target}?close=true`, ending);
      await Promise.all([...readers.map(({ ended }) => ended), ...working]);
      for (const reader of readers)
        assert.deepEqual([reader.values, reader.of("end").length], [ending ? [ending] : [], 1]);
      for (const at of all) {
        assert.equal((await nodes.rest(at, "GET", target)).closed, true);
        assert.equal((await nodes.rest(at, "POST", target, "late")).reason, "REASON_STREAM_CLOSED");
      }
    }

    // Each stream is read at one node only. The unread one has twice the lifetime, and goes first.
    for (const at of all) await nodes.rest(at, "POST", `streams/one/read-at-${at}/records`, "a");
    await nodes.rest(0, "POST", "streams/one/unread/records?idle_ttl=6", "a");
    await until(async () => {
      for (const at of all)
        assert.equal((await nodes.rest(at, "GET", `streams/one/read-at-${at}/records`)).status, 200);
      return await nodes.isGone(1, "one/unread");
    });
    await until(async () => (await nodes.rest(2, "GET", "streams")).streams.length === 0);
  }),
);

test("closes, sequences and expiry outlast the leader, and a node joins a trimmed catalogue", { timeout }, () =>
  Nodes.run(root, cliCommand, async (nodes) => {
    await nodes.rest(0, "POST", "streams/closed/records?close=true", "a");
    await nodes.rest(0, "POST", "streams/sequenced/records?writer_sequence=5", "a");
    await nodes.rest(0, "POST", "streams/idle/records?idle_ttl=5", "a");
    // Long settings fill `_meta` faster than creations would.
    const { streams } = connect(nodes.url(0), { http: http2() }).services;
    const filler = { prefix: "x".repeat(250), settings: { contentType: `a/${"b".repeat(250)}` } };
    await until(async () => {
      await Promise.allSettled(Array.from({ length: 500 }, () => streams.setDefaults(filler)));
      return (await nodes.rest(0, "GET", "streams/_meta")).logStart !== "0";
    });
    for (const at of [0, 1, 2]) {
      await nodes.running[at]?.end("SIGKILL");
      const other = (at + 1) % 3;
      assert.equal((await nodes.rest(other, "POST", "streams/closed/records", "b")).reason, "REASON_STREAM_CLOSED");
      const stale = await nodes.rest(other, "POST", "streams/sequenced/records?writer_sequence=4", "b");
      assert.equal(stale.reason, "REASON_STALE_WRITER_SEQUENCE");
      await nodes.restart(at);
    }
    await until(() => nodes.isGone(0, "idle"));
    await nodes.restart(3);
    const listed = (await nodes.rest(3, "GET", "streams")).streams as { name: string; closed: boolean }[];
    assert.deepEqual(
      listed.map(({ name, closed }) => [name, closed]),
      [
        ["closed", true],
        ["sequenced", false],
      ],
    );
  }),
);

const withRelease = { timeout, ...unless(hasReleased(secondReleasedCommit), "this clone lacks the released commit") };

test(
  "under load, the features wait for the last upgrade, and a downgrade works until their first use",
  withRelease,
  () => {
    const sources = fs.mkdtempSync(path.join(root, "released-"));
    unpackReleased(sources, secondReleasedCommit);
    const released = [process.execPath, path.join(sources, "src/cli/main.ts")];
    return Nodes.run(root, released, async (nodes) => {
      const client = connect([0, 1, 2].map((at) => nodes.url(at)));
      const stream = client.stream("load", { codec: text });
      const writer = new SteadyWriter("load", ({ sequence }) => stream.append(String(sequence)));
      const restart = async (at: number, program?: readonly string[]) => {
        await nodes.restart(at, program);
        await writer.appendMore();
      };
      const attempts = async (at: number) => [
        await nodes.rest(at, "POST", "streams/load/records?close=true"),
        await nodes.rest(at, "POST", "streams/load/records?writer_sequence=1", "x"),
        await nodes.rest(at, "POST", "streams/new/records?idle_ttl=1h", "x"),
        await nodes.rest(at, "PUT", "streams/new", '{"contentType": "text/plain"}'),
        await nodes.rest(at, "PUT", "defaults?prefix=a/", '{"retentionAgeS": 60}'),
        await nodes.rest(at, "POST", "forks?source=load&name=new"),
      ];
      await writer.appendMore();
      await restart(0);
      for (const { message } of await attempts(0)) assert.match(message, /can't: n1 \(version .*n2 \(version/);
      const atOldNode = connect(nodes.url(1), { picker: "configured" }).stream("ignored", { idleTtlMs: 60_000 });
      await assert.rejects(atOldNode.create(), /too old. It has created the stream without them/);
      await restart(1);
      for (const { message } of await attempts(1)) assert.match(message, /can't: n2 \(version [^,]*$/);
      await restart(2);
      await nodes.rest(2, "POST", "streams/plain/records", "x");
      const unused = [
        await nodes.rest(2, "POST", "streams/new/records?expires_at=2020-01-01T00:00:00Z", "x"),
        await nodes.rest(2, "POST", "streams/new/records?content_type=application/json", "x"),
        await nodes.rest(2, "DELETE", "defaults?prefix=a/"),
      ];
      assert.deepEqual(
        unused.map(({ status }) => status),
        [400, 400, 200],
      );
      await restart(1, released);
      assert.deepEqual(
        [(await nodes.rest(1, "GET", "streams/plain")).highWatermark, await nodes.isGone(1, "new")],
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
      const { cluster } = await client.services.cluster.getServers({});
      assert.deepEqual(cluster?.downgrade?.blockedBy, ["lifecycle"]);
      await client.close();
    });
  },
);
