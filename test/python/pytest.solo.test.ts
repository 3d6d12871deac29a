/** The Python client's own tests, against real nodes. They run alone, because their writers time out within seconds. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { cliCommand } from "../support/node-process.ts";
import { needsPostgres, startPostgres } from "../support/postgres.ts";
import { needs } from "../support/skip.ts";
import { downloads } from "../tools/downloads.ts";
import { run, source, tool } from "./commands.ts";

const options = { timeout: 900_000, ...needs(downloads.python), ...needsPostgres };

test("its tests pass", options, async () => {
  // The tests mostly wait, so they run in two lanes. The writers' tests come last, when the other lane has ended.
  const second = "test_cancellation.py or test_routes.py or test_store.py or test_writer.py";
  await Promise.all([assertPasses("-k", `not (${second})`), assertPasses("-k", second)]);
});

async function assertPasses(...selection: string[]): Promise<void> {
  const postgres = await startPostgres();
  const variables = { DATABASE_URL: postgres.url, TAILRACE_COMMAND: JSON.stringify(cliCommand) };
  const pytest = [tool("python"), "-m", "pytest", "-q", "--tb=short", "-p", "no:cacheprovider", source, ...selection];
  assert.match(await run(pytest, variables).finally(() => postgres.stop()), /\n\d+ passed(, \d+ deselected)? in /);
}
