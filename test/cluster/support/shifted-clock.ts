/**
 * A Bun preload script for a node. Its wall clock is ahead by the hours in the file `SHIFTED_HOURS_FILE`, which a test
 * may replace at any time. Timers and the signatures of S3 requests keep the real time.
 * @module
 */
import { readFileSync } from "node:fs";
import { systemClock } from "../../../src/host/clock.ts";

const readHours = () => Number(readFileSync(process.env["SHIFTED_HOURS_FILE"] ?? "", "utf8"));
let hours = readHours();
setInterval(() => {
  hours = readHours();
}, 50).unref();
systemClock.nowMicros = () => (Date.now() + hours * 3_600_000) * 1000;
