import assert from "node:assert/strict";
import { test } from "node:test";
import { pino } from "pino";
import { systemClock } from "../../../host/clock.ts";
import { logLevels } from "../../../model/log-levels.ts";
import { AuditLog } from "./audit-log.ts";

const empty = { address: "", roles: [], serial: "", unverified: "", stream: "", target: "", why: "", requestId: "" };

test("an entry is logged at every level but silent, also after the level has changed", () => {
  const subjects: string[] = [];
  const logger = pino({ level: "warn" }, { write: (line) => void subjects.push(JSON.parse(line).audit.subject) });
  const log = new AuditLog({ clock: systemClock, logger, node: () => "n1", store: () => {} });
  for (const level of logLevels) {
    logger.level = level;
    log.add(
      { ...empty, subject: level, method: "LogService/Read", operation: "read", outcome: "denied" },
      { name: level, isRationed: false },
    );
  }
  log.close();
  assert.deepEqual(subjects, ["trace", "debug", "info", "warn", "error", "fatal"]);
});
