/** Readers of streams with many snapshots, in a cluster of real processes. */
import assert from "node:assert/strict";
import { test } from "node:test";
import * as Y from "yjs";
import { connect, type Fold, type Folded, text } from "../../../src/client/index.ts";
import { Form } from "../../../src/wire/gen/tailrace/v1/log_pb.ts";
import { all } from "../../client/support/all.ts";
import { isLong, longTest } from "../../support/long.ts";
import { chooseSeed, type Seeded, seeded } from "../../support/seeded.ts";
import { until } from "../../support/until.ts";
import { shareCluster } from "../../support/with-cluster.ts";
import { callRpc } from "../support/dormancy.ts";

const options = { timeout: 600_000 };
const withCluster = shareCluster({ nodes: 3 });

longTest("reads, long polls, tails and groups pass runs of large snapshots, through every node", options, () =>
  withCluster(async (cluster) => {
    const name = "runs";
    await using client = connect(cluster.urls);
    const stream = client.stream(name, { codec: text });
    await callRpc(cluster.node(0), "StreamService/CreateStream", { name, settings: { replicationFactor: 1 } });
    const tails = cluster.urls.map(async (url) => {
      await using reader = connect(url);
      return (await all(reader.stream(name, { codec: text }).read({ follow: true }))).map(({ value }) => value);
    });
    const saveMany = async (offset: bigint) => {
      for (let i = 0; i < 6; i++)
        await client.services.streams.setSnapshot({ name, offset, value: Buffer.alloc(1 << 20, i) });
    };
    const readSecond = (waitMs: number) =>
      cluster.nodes.map((node) =>
        callRpc(node, "LogService/Read", { stream: name, start: { offset: 1 }, maxBytes: 1, waitMs }),
      );

    await stream.append("a");
    const polls = readSecond(30_000);
    await saveMany(1n);
    await stream.append("b");
    const pages = await Promise.all(polls);
    await saveMany(2n);
    await callRpc(cluster.node(0), "StreamService/CloseStream", { name });

    pages.push(...(await Promise.all(readSecond(0))));
    for (const { batches, nextOffset } of pages) assert.deepEqual([batches.length, nextOffset], [1, "2"]);
    for (const values of await Promise.all(tails)) assert.deepEqual(values, ["a", "b"]);
    for (const node of cluster.nodes) {
      const { records } = await callRpc(node, "ConsumerService/ReceiveRecords", {
        stream: name,
        group: node.id,
        maxRecords: 10,
      });
      assert.equal(records.length, 2);
      await using reader = connect(node.url);
      const streams = [{ stream: name, start: { at: { case: "offset" as const, value: 0n } } }];
      let snapshots = 0;
      for await (const { frame } of reader.services.log.tail({ streams, form: Form.STORED })) {
        if (frame.case === "batch" && frame.value.payload.length > 1 << 20) snapshots += 1;
      }
      assert.equal(snapshots, 12, "the stored form has all snapshots");
    }
  }),
);

const document: Fold<Y.Doc, Uint8Array> = {
  initial: () => new Y.Doc(),
  apply: (doc, { value }) => Y.applyUpdate(doc, value),
  codec: {
    encode: (doc) => Y.encodeStateAsUpdate(doc),
    decode(bytes) {
      const doc = new Y.Doc();
      Y.applyUpdate(doc, bytes);
      return doc;
    },
  },
};

test(
  "a fold of a Yjs document equals a full replay, while two writers save and trim, and leaders are killed",
  options,
  () =>
    withCluster(async (cluster) => {
      const random = seeded(chooseSeed("yjs"), 0);
      await using client = connect(cluster.urls);
      const stream = client.stream("document");
      await stream.create();
      /** By offset. The stream itself loses them to the trims. */
      const updates: Uint8Array[] = [];
      const seen: { nextOffset: number; content: string }[] = [];
      const see = ({ state, nextOffset }: Folded<Y.Doc>) => seen.push({ nextOffset, content: contentOf(state) });
      const writers = [{ saves: 0 }, { saves: 0 }];
      let isOver = false;
      const untilSaved = (count: number) => {
        const goals = writers.map((writer) => ({ writer, goal: writer.saves + count }));
        return until(() => isOver || goals.every(({ writer, goal }) => writer.saves >= goal));
      };

      const write = async (writer: { saves: number }) => {
        await using own = connect(cluster.urls);
        const [shared, doc] = [own.stream(stream.name), new Y.Doc()];
        while (!isOver) {
          for (let left = random.between(1, 5); left > 0; left--) {
            const update = edit(doc, random);
            updates[(await shared.append(update)).offset] = update;
          }
          for await (const folded of shared.fold(document)) {
            const { state, position } = folded;
            see(folded);
            Y.applyUpdate(doc, Y.encodeStateAsUpdate(state));
            if (await shared.saveSnapshot(state, { position, codec: document.codec, trim: true })) writer.saves += 1;
          }
        }
      };
      const follow = async (pause?: () => Promise<void>) => {
        await using own = connect(cluster.urls);
        let end = 0;
        for await (const folded of own.stream(stream.name).fold({ ...document, follow: true })) {
          assert.ok(folded.nextOffset >= end, "a fold never goes back");
          end = folded.nextOffset;
          see(folded);
          await pause?.();
        }
        assert.equal(end, updates.length);
      };
      const killLeaders = async () => {
        await untilSaved(5);
        for (let left = isLong ? 12 : 2; left > 0 && !isOver; left--) {
          const { id } = await cluster.leaderOf(stream.name);
          await cluster.end("SIGKILL", [id]);
          await untilSaved(5);
          await cluster.start([id]);
          await untilSaved(5);
        }
      };
      const stop = () => {
        isOver = true;
      };
      const writing = Promise.all([killLeaders().finally(stop), ...writers.map(write)]).then(() => stream.close());
      // The second reader is so slow that trims overtake it.
      await Promise.all([writing, follow(), follow(() => untilSaved(3))]).finally(stop);

      const replay = new Y.Doc();
      const replayed = [contentOf(replay)];
      for (const update of updates) {
        Y.applyUpdate(replay, update);
        replayed.push(contentOf(replay));
      }
      for (const { nextOffset, content } of seen)
        assert.equal(content, replayed[nextOffset], `at offset ${nextOffset}`);
      for (const url of cluster.urls) {
        await using reader = connect(url);
        const folds = reader.stream(stream.name).fold({ ...document, linearizable: true });
        assert.deepEqual(
          (await all(folds)).map(({ state }) => contentOf(state)),
          replayed.slice(-1),
        );
      }
      const writtenBytes = updates.reduce((bytes, { length }) => bytes + length, 0);
      assert.ok(((await stream.describe())?.storedBytes ?? writtenBytes) < writtenBytes, "trims have removed segments");
    }),
);

/** Changes the text, and returns the update. It is large, so that the stream soon has several segments. */
function edit(doc: Y.Doc, random: Seeded): Uint8Array {
  const [before, body] = [Y.encodeStateVector(doc), doc.getText("body")];
  if (body.length > 200) body.delete(random.between(0, body.length - 10), 10);
  body.insert(random.between(0, body.length), `${random.between(0, 99_999)} `);
  doc.getMap("files").set("picture", new Uint8Array(30_000));
  return Y.encodeStateAsUpdate(doc, before);
}

/** The state vector shows a missing update even if its text was deleted later. */
function contentOf(doc: Y.Doc): string {
  return `${Y.encodeStateVector(doc)} ${doc.getText("body")}`;
}
