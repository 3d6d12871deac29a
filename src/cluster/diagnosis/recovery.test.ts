import assert from "node:assert/strict";
import { test } from "node:test";
import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { type RecoveredStreamSchema, RecoverStreamsResponseSchema } from "../../wire/gen/tailrace/v1/cluster_pb.ts";
import { outcomeAdvice, planOf, previewAdvice, requestFor } from "./recovery.ts";

function response(
  downNodeIds: string[],
  ...streams: Omit<MessageInitShape<typeof RecoveredStreamSchema>, "$typeName">[]
) {
  const rows = streams.map((stream) => ({
    stream: "s",
    streamId: 7n,
    nodeId: "a",
    endOffset: 9n,
    lastTerm: 3n,
    ...stream,
  }));
  return create(RecoverStreamsResponseSchema, { clusterId: "c1", downNodeIds, streams: rows });
}

test("a node that ignores the plan changes nothing", () => {
  assert.deepEqual(requestFor(planOf(response(["d"], {}), ["d"]) ?? assert.fail()), {
    lostNodeIds: ["d"],
    plan: { clusterId: "c1", losses: [{ streamId: 7n, endOffset: 9n, lastTerm: 3n }] },
  });
});

test("there is no plan while a node is neither running nor named", () => {
  assert.equal(planOf(response(["c", "d"], {}), ["d"]), undefined);
  assert.equal(planOf(response([], { missingNodeIds: ["b"] }), []), undefined);
});

test("each step names the next one", () => {
  const steps = [
    previewAdvice(response(["c"]), []),
    previewAdvice(response(["d"], { missingNodeIds: ["b", "d"] }), []),
    previewAdvice(response([], {}), [], "my plan"),
    previewAdvice(response([], { nodeId: "", corruptNodeIds: ["b"] }), []),
    previewAdvice(response([], { corruptNodeIds: ["b"] }), []),
    previewAdvice(
      {
        ...response([], { corrupt: true }),
        dataFolders: [{ $typeName: "tailrace.v1.NodeFolder", nodeId: "a", path: "/data" }],
      },
      [],
    ),
    previewAdvice(response(["o"], { corrupt: true }), []),
    outcomeAdvice(response(["d"], { recovered: true }), { lostNodes: ["b", "d"], losses: [] }),
    outcomeAdvice(response(["d"], {}), { lostNodes: ["d"], losses: [] }),
    outcomeAdvice(response([], { corrupt: true }), { lostNodes: [], losses: [] }),
  ];
  assert.deepEqual(
    steps.map((lines) => lines.at(-1)),
    [
      'Next: run "tailrace cluster status".',
      'Next: only if the disks of b, d are lost for good, run "tailrace cluster recover b d --save-plan plan.json".',
      `Next: run "tailrace cluster recover --plan 'my plan'".`,
      'Next: stop node b, and run "tailrace repair DIR" on its data folder. To do without, run "tailrace cluster recover --save-plan plan.json".',
      'Next: stop node b, and run "tailrace repair DIR" on its data folder. To do without, run "tailrace cluster recover --save-plan plan.json".',
      'Next: stop node a, and run "tailrace repair /data".',
      'Next: start o, whose copies may be intact. Only if that is impossible, stop node a, and run "tailrace repair DIR" on its data folder.',
      'Next: start d with empty data folders, or other nodes instead. Then run "tailrace cluster status".',
      'Next: run "tailrace cluster recover d --save-plan plan.json" for the streams that are left.',
      'Next: stop node a, and run "tailrace repair DIR" on its data folder.',
    ],
  );
});

test("a repeated plan repeats the warnings", () => {
  const plan = planOf(response([], {}), []) ?? assert.fail();
  assert.match(outcomeAdvice(response([]), plan).join(), /Lost offsets are reused.*resume-retention/s);
});
