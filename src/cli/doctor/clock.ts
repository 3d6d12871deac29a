/**
 * Checks the wall clock, which determines append times, retention and the validity of certificates and tokens. Contacts
 * no time server.
 * @module
 */
import * as fs from "node:fs";
import { clockToleranceMicros } from "../../base/clock-tolerance.ts";
import { formatDuration } from "../../base/units.ts";
import { readSystemFile } from "../../host/mounts.ts";
import type { Finding } from "./finding.ts";

/** The clock of another machine. */
export interface OtherClock {
  readonly name: string;
  /**
   * How far the other clock is ahead of this machine's; negative if it is behind. The measurement gives a range, and
   * this is the value in that range closest to 0.
   */
  readonly aheadMs: number;
}

/** Any earlier time predates tailrace, and means that the clock was never set. */
const earliestMs = Date.UTC(2025, 0);
/** Larger differences are reported. Synchronized clocks differ by far less. */
const differenceMaxMs = 2_000;
/** Process names as in /proc, which truncates them to 15 characters. */
const timeServices = ["chronyd", "ntpd", "ntpd-rs", "ntp-daemon", "systemd-timesyn", "phc2sys"];
const check = "clock";
const hint =
  'Run a time service on each machine, such as chrony. "timedatectl" shows whether the clock is synchronized';

export function checkClock(others: readonly OtherClock[]): Finding[] {
  const now = `The time is ${new Date().toISOString().slice(0, 19)}Z`;
  if (Date.now() < earliestMs) return [{ check, status: "problem", message: `${now}: the clock was not set`, hint }];
  const different = others.filter(({ aheadMs }) => Math.abs(aheadMs) > differenceMaxMs);
  if (different.length > 0) return different.map(differenceOf);
  if (others.length > 0) return [{ check, status: "ok", message: `${now}, which matches the seeds that answered` }];
  const service = runningTimeService();
  if (service !== undefined) return [{ check, status: "ok", message: `${now}, and ${service} is running` }];
  return [
    { check, status: "unknown", message: `${now}. No time service is visible, which is normal in a container`, hint },
  ];
}

function differenceOf({ name, aheadMs }: OtherClock): Finding {
  const status = Math.abs(aheadMs) * 1_000 > clockToleranceMicros ? "problem" : "warning";
  const direction = aheadMs > 0 ? "ahead of" : "behind";
  const message = `The clock of ${name} is ${formatDuration(Math.abs(aheadMs))} ${direction} this machine's clock`;
  return { check, status, message, hint, measured: { aheadMs } };
}

function runningTimeService(): string | undefined {
  const pids = fs.existsSync("/proc") ? fs.readdirSync("/proc").filter((name) => /^\d+$/.test(name)) : [];
  return pids
    .map((pid) => readSystemFile(`/proc/${pid}/comm`)?.trim() ?? "")
    .find((name) => timeServices.includes(name));
}
