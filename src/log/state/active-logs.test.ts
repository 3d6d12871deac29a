import assert from "node:assert/strict";
import { test } from "node:test";
import { ActiveLogs } from "./active-logs.ts";
import type { LogState } from "./log-state.ts";

test("counting the corrupt logs visits no other log", () => {
  const logs = new ActiveLogs(10);
  let visits = 0;
  const opened = (corruption?: string) => {
    const state = { corruption, unflushed: { bytes: 0 } } as LogState;
    const log = {
      get state() {
        visits++;
        return state;
      },
      release: () => false,
    };
    logs.add(log);
    logs.activated(log);
    return log;
  };
  const [recovered, read] = [opened("found at the start"), opened(), opened(), opened()];
  read.state.corruption = "found by a read";
  logs.corrupted(read);
  visits = 0;
  assert.deepEqual([logs.corruptCount, visits], [2, 2]);
  read.state.corruption = undefined;
  assert.equal(logs.corruptCount, 1);
  logs.remove(recovered);
  assert.equal(logs.corruptCount, 0);
});
