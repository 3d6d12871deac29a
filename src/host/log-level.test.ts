import assert from "node:assert/strict";
import { test } from "node:test";
import { pino } from "pino";
import { ManualClock } from "../../test/support/manual-clock.ts";
import { LogLevel } from "./log-level.ts";

function logAt(level: string) {
  const messages: string[] = [];
  const logger = pino({ level }, { write: (line: string) => void messages.push(JSON.parse(line).msg) });
  const clock = new ManualClock();
  return { messages, logger, clock, logLevel: new LogLevel(logger, clock) };
}

test("a new level applies to existing child loggers, and to their children", () => {
  const { messages, logger, logLevel } = logAt("info");
  const child = logger.child({ part: "a" });
  const loggers = [logger, child, child.child({ part: "b" }, { msgPrefix: "" })];
  logLevel.set("debug", { cause: "test" });
  for (const each of loggers) each.debug("shown");
  logLevel.set("error", { cause: "test" });
  for (const each of loggers) each.info("hidden");
  assert.deepEqual(messages, [
    "The log level is debug: test",
    "shown",
    "shown",
    "shown",
    "The log level is error: test",
  ]);
});

test("after two temporary levels, the last permanent one is restored", async () => {
  const { clock, logLevel } = logAt("silent");
  logLevel.set("debug", { cause: "test", durationS: 10 });
  logLevel.set("trace", { cause: "test", durationS: 20 });
  await clock.pass(19_000);
  assert.equal(logLevel.state.level, "trace");
  await clock.pass(1000);
  assert.deepEqual(logLevel.state, { level: "silent" });
});

test("a permanent level cancels an earlier time limit", async () => {
  const { clock, logLevel } = logAt("info");
  logLevel.set("debug", { cause: "test", durationS: 10 });
  logLevel.set("warn", { cause: "test" });
  await clock.pass(20_000);
  assert.deepEqual(logLevel.state, { level: "warn" });
});
