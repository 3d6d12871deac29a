/** The Python client's own tests, against real nodes. They run alone, because their writers time out within seconds. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { cliCommand } from "../support/node-process.ts";
import { needsPostgres, startPostgres } from "../support/postgres.ts";
import { needs } from "../support/skip.ts";
import { downloads } from "../tools/downloads.ts";
import { run, source, tool } from "./commands.ts";

const options = { timeout: 900_000, ...needs(downloads.oldestPython), ...needs(downloads.python), ...needsPostgres };

test("its tests pass on Python 3.10 and on the machine's Python", options, async () => {
  const oldest = downloads.oldestPython.path("env/bin/python");
  // The writers' tests come last, when the other lane has ended.
  const late = "test_routes.py or test_store.py or test_writer.py";
  // The tests mostly wait, so they run in two lanes. Cancellation has changed in 3.11.
  await Promise.all([
    assertPasses(oldest, "-k", `not (${late})`),
    assertPasses(tool("python"), "-k", "cancel or stop or deletion or exception").then(() =>
      assertPasses(oldest, "-k", late),
    ),
  ]);
});

async function assertPasses(python: string, ...selection: string[]): Promise<void> {
  const postgres = await startPostgres();
  const variables = { DATABASE_URL: postgres.url, TAILRACE_COMMAND: JSON.stringify(cliCommand) };
  const pytest = [python, "-m", "pytest", "-q", "--tb=short", "-p", "no:cacheprovider", source, ...selection];
  assert.match(await run(pytest, variables).finally(() => postgres.stop()), /\n\d+ passed(, \d+ deselected)? in /);
}
