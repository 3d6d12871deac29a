import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { connect } from "../../../src/client/index.ts";
import { startCluster } from "../../support/cluster.ts";
import { until } from "../../support/until.ts";
import { votesIn } from "../support/servers.ts";

const retryMs = 200;
/** The path of each kind of read. */
const reads: readonly ((name: string) => string)[] = [
  (name) => `/v1/streams/${name}/records`,
  (name) => `/v1/streams/${name}/records?follow=true`,
  (name) => `/v1/stream/${name}?offset=-1`,
  (name) => `/v1/stream/${name}?offset=-1&live=sse`,
];

test("a stream without a majority is kept while its reader retries", { timeout: 120_000 }, async () => {
  await using cluster = await startCluster({ nodes: 3 });
  const [asked, holder] = [cluster.node("a"), cluster.node("c")];
  await using client = connect(asked.url);
  const { streams, log } = client.services;
  await using atHolder = connect(holder.url);
  const done = new AbortController();
  const retry = async (path: string) => {
    for (const { signal } = done; !signal.aborted; await sleep(retryMs)) {
      await fetch(asked.url + path, { signal })
        .then(({ body }) => body?.cancel())
        .catch(() => {});
    }
  };
  const names: string[] = [];
  // Tails keep all streams until enough are on the holder.
  const tails: Response[] = [];
  for (let count = 0; names.length < reads.length; count++) {
    const name = `s${count}`;
    await atHolder.services.streams.createStream({ name, settings: { replicationFactor: 1n, idleTtlS: 8n } });
    tails.push(await fetch(`${asked.url}/v1/stream/${name}?offset=-1&live=sse`));
    await log.append({ stream: name, records: [{}] });
    if (await votesIn(holder, name)) names.push(name);
  }
  await holder.end("SIGTERM");
  const readers = reads.map((pathOf, at) => retry(pathOf(names[at] ?? "")));
  try {
    for (const { body } of tails) await body?.cancel();
    await streams.createStream({ name: "unread", settings: { idleTtlS: 9n } });
    await until(async () => (await streams.listStreams({ prefix: "unread" })).streams.length === 0);
    holder.start();
    await holder.ready();
    const { streams: kept } = await streams.listStreams({});
    assert.deepEqual(
      names.filter((name) => kept.some((stream) => stream.name === name)),
      names,
    );
  } finally {
    done.abort();
    await Promise.all(readers);
  }
});
