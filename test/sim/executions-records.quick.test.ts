/** Votes and other records that wait for the journal. Each is durable when its call returns, and is written once. */
import assert from "node:assert/strict";
import { describe } from "node:test";
import { append, dataFolder, execution, large, nothingSurvives, watch } from "./support/machine.ts";
import { oneBorder } from "./support/ring-load.ts";
import { calls } from "./support/scripted-disk.ts";

const vote = (term: number) => ({ vote: { term, votedFor: { diskId: new Uint8Array(16).fill(term), generation: 0 } } });

describe("a vote", () => {
  execution(
    "is durable when it is saved, however full its frame is",
    async (machine, bytes) => {
      const { folder, log } = await machine.open();
      const others = Array.from({ length: 5 }, (_, i) => machine.logOf(folder, 2 + i));
      for (const other of others) await append(other, "o");
      // This log's flushed position waits for the next frame, too.
      await append(log, "a", large);
      others.forEach((other, i) => void append(other, "o", i === 0 ? bytes : 3_700).catch(() => {}));
      await log.save(vote(5));
      machine.powerCut(nothingSurvives);
      assert.equal((await machine.open()).log.vote.term, 5);
    },
    { variants: Array.from({ length: 30 }, (_, i) => 100 + 48 * i) },
  );

  execution(
    "is not written again after a later one, if the full journal rejects an append",
    async (machine) => {
      const { folder, disk, log } = await machine.open();
      const other = machine.logOf(folder, 2);
      await append(log, "a");
      const flushes = disk.hold(calls("open", `${dataFolder}/groups/`));
      let [term, appended] = [0, watch(Promise.resolve())];
      await machine.pass(1);
      while (appended.outcome === "done") {
        appended = watch(append(other, "o", oneBorder));
        await log.save(vote(++term));
        await machine.pass(30);
      }
      // The journal is full, and waits for flushes.
      await log.save(vote(++term));
      disk.reject(calls("write", `${dataFolder}/groups/`));
      flushes.release();
      await machine.until("the append is rejected", () => appended.outcome !== "waits");
      await machine.pass(10);
      machine.powerCut(nothingSurvives);
      assert.equal((await machine.open()).log.vote.term, term);
    },
    // Without relocation, the frame that finds the journal full is the one with a vote.
    { settings: { journalFileBytes: 256 << 10, relocateMaxBytes: 0 } },
  );
});
