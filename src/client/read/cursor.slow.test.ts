import assert from "node:assert/strict";
import { test } from "node:test";
import { createRouterTransport } from "@connectrpc/connect";
import { until } from "../../../test/support/until.ts";
import { ConsumerService } from "../../wire/gen/tailrace/v1/consumer_pb.ts";
import { LogService } from "../../wire/gen/tailrace/v1/log_pb.ts";
import { StreamService } from "../../wire/gen/tailrace/v1/stream_pb.ts";
import { connect } from "../index.ts";

/** A client of a node with the stream "s", which has two records. Records the commits of its cursors. */
function clientOfTwoRecords() {
  const commits: bigint[] = [];
  const transport = createRouterTransport(({ service }) => {
    service(ConsumerService, {
      getCursor: () => ({}),
      listCursors: () => ({}),
      commitCursor: async ({ offset }) => {
        await new Promise((resolve) => setTimeout(resolve, 10));
        commits.push(offset);
        return {};
      },
    });
    service(StreamService, { listStreams: () => ({ streams: [{ name: "s", id: 1n, highWatermark: 2n }] }) });
    service(LogService, {
      read: ({ start }) => {
        const batches = start?.at.case === "latest" ? [] : [twoRecords];
        return { batches, streamId: 1n, nextOffset: 2n, highWatermark: 2n };
      },
      tail: async function* ({ streams }, { signal }) {
        const at = streams[0]?.start?.at;
        if (at?.case === "offset" && at.value === 0n) yield { frame: { case: "batch", value: twoRecords } };
        await new Promise((resolve) => signal.addEventListener("abort", resolve));
      },
    });
  });
  return { tailrace: connect("http://a", { transport }), commits };
}

/** A batch of two empty records. */
const twoRecords = { recordCount: 2, payload: Uint8Array.of(0x0a, 0, 0x0a, 0) };

test("closing the client commits the cursors of its readers", async () => {
  for (const isPrefix of [false, true]) {
    const { tailrace, commits } = clientOfTwoRecords();
    const options = { cursor: "billing", follow: true };
    const records = isPrefix ? tailrace.follow("s", options) : tailrace.stream("s").read(options);
    await records.next();
    await records.next();
    const next = records.next();
    await new Promise((resolve) => setImmediate(resolve));
    await tailrace.close();
    assert.deepEqual(commits, [2n]);
    assert.equal((await next).done, true);
  }
});

test("a reader that starts at the latest offset commits that offset", async () => {
  for (const isPrefix of [false, true]) {
    const { tailrace, commits } = clientOfTwoRecords();
    const options = { cursor: "billing", from: "latest", follow: true } as const;
    const records = isPrefix ? tailrace.follow("s", options) : tailrace.stream("s").read(options);
    const next = records.next();
    await until(() => commits.length > 0);
    await tailrace.close();
    assert.deepEqual(commits, [2n]);
    assert.equal((await next).done, true);
  }
});
