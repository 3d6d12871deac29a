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
  // Both mostly wait, so they run side by side. Cancellation has changed in 3.11.
  await Promise.all([
    assertPasses(downloads.oldestPython.path("env/bin/python")),
    assertPasses(tool("python"), "-k", "cancel or stop or deletion or exception"),
  ]);
});

async function assertPasses(python: string, ...selection: string[]): Promise<void> {
  const postgres = await startPostgres();
  const variables = { DATABASE_URL: postgres.url, TAILRACE_COMMAND: JSON.stringify(cliCommand) };
  const pytest = [python, "-m", "pytest", "-q", "--tb=short", "-p", "no:cacheprovider", source, ...selection];
  assert.match(await run(pytest, variables).finally(() => postgres.stop()), /\n\d+ passed(, \d+ deselected)? in /);
}
