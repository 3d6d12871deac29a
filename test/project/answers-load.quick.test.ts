import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { Answers, type Protocol, recordValue } from "../../bench/answers/load.ts";
import { byClient, byDurableStreams } from "../../bench/answers/protocols.ts";
import { connect } from "../../src/client/index.ts";
import { startCluster } from "../support/cluster.ts";

describe("the benchmark's load of live answers", () => {
  test("an answer finishes by both protocols, with a delay for each append", async () => {
    await using cluster = await startCluster({ nodes: 1, standalone: true });
    for (const protocol of [byDurableStreams([`${cluster.node(0).url}/v1/stream`]), byClient(cluster.urls, connect)]) {
      const answers = new Answers(protocol, 2);
      await answers.runOne().finally(protocol.close);
      assert.deepEqual([answers.samples.finished, answers.samples.delaysMs.length], [1, 2]);
    }
  });

  test("a lost, repeated or reordered record fails it", async () => {
    await assert.rejects(new Answers(delivering([0]), 1).runOne(), /got 1 of 2 records/);
    await assert.rejects(new Answers(delivering([0, 0]), 1).runOne(), /Expected record 1/);
    await assert.rejects(new Answers(delivering([1, 0]), 1).runOne(), /Expected record 0/);
  });
});

function delivering(sequences: readonly number[]): Protocol {
  const succeed = async () => undefined;
  const follow = async (onValue: (value: string) => void) => {
    for (const sequence of sequences) onValue(recordValue(sequence));
  };
  return { answer: () => ({ create: succeed, append: succeed, close: succeed, follow }), close: succeed };
}
