/** The Python client's own tests, against real nodes. They run alone, because their writers time out within seconds. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { cliCommand } from "../support/node-process.ts";
import { needsPostgres, startPostgres } from "../support/postgres.ts";
import { needs } from "../support/skip.ts";
import { downloads } from "../tools/downloads.ts";
import { run, source, tool } from "./commands.ts";

for (const [name, python, tests, needed] of [
  ["Python 3.10", downloads.oldestPython.path("env/bin/python"), [], needs(downloads.oldestPython)],
  // Cancellation has changed in 3.11.
  ["the machine's Python", tool("python"), ["-k", "cancel or stop or deletion or exception"], needs(downloads.python)],
] as const) {
  test(`its tests pass on ${name}`, { timeout: 900_000, ...needed, ...needsPostgres }, async (t) => {
    const postgres = await startPostgres();
    t.after(() => postgres.stop());
    const variables = { DATABASE_URL: postgres.url, TAILRACE_COMMAND: JSON.stringify(cliCommand) };
    const pytest = [python, "-m", "pytest", "-q", "--tb=short", "-p", "no:cacheprovider", source, ...tests];
    assert.match(await run(pytest, variables), /\n\d+ passed(, \d+ deselected)? in /);
  });
}
