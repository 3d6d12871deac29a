/**
 * The settings of a running node. On SIGHUP, the node rereads them and applies the log level. Changes to other settings
 * need a restart.
 * @module
 */
import * as fs from "node:fs";
import * as tty from "node:tty";
import { present } from "../../base/assert.ts";
import type { LogLevel } from "../../host/log-level.ts";
import { CommandError } from "../common/exit.ts";
import type { ResolvedSettings } from "./resolve.ts";
import { type SettingKey, settings } from "./schema.ts";
import { formatValue, sourceText } from "./values.ts";

export interface ReloadOptions {
  /** The settings with which the node started. */
  readonly started: ResolvedSettings;
  /** Reads the settings file again. */
  readonly read: () => Promise<ResolvedSettings>;
  readonly logLevel: LogLevel;
  readonly logger: { warn(message: string): void; error(message: string): void };
}

/**
 * When a terminal closes, the kernel sends SIGHUP shortly before it detaches the terminal. So after SIGHUP, wait this
 * long before checking whether the process still has a terminal.
 */
const detachMaxMs = 200;

/** Listens for SIGHUP. Returns a function that lists the effective settings, without secrets. */
export function reloadOnHangup(options: ReloadOptions): () => { name: string; value: string; source: string }[] {
  const { started, read, logLevel, logger } = options;
  let latest = started;
  let reloading = Promise.resolve();
  const reload = async () => {
    try {
      latest = await read();
    } catch (error) {
      if (!(error instanceof CommandError)) throw error;
      logger.error(`Cannot reload the settings: ${error.message}`);
      return;
    }
    logLevel.set(latest.values.logLevel, { cause: `SIGHUP, from ${levelSource(latest)}` });
    const differs = (key: SettingKey) => String(latest.values[key]) !== String(started.values[key]);
    const names = settings.filter(({ key }) => key !== "logLevel" && differs(key)).map(({ name }) => name);
    if (names.length > 0) logger.warn(`These settings have changed, but need a restart: ${names.join(", ")}`);
  };
  const hadTerminal = [0, 1, 2].some((descriptor) => tty.isatty(descriptor)) && hasTerminal();
  process.on("SIGHUP", () => {
    reloading = reloading.then(reload);
    // A node in the foreground must stop when its terminal closes, or it would keep holding its port and data folder.
    if (hadTerminal) setTimeout(() => hasTerminal() || process.kill(process.pid, "SIGTERM"), detachMaxMs);
  });
  return () =>
    settings.map((setting) => {
      const { name, key } = setting;
      if (key === "logLevel") {
        const { level } = logLevel.state;
        return { name, value: level, source: level === latest.values.logLevel ? levelSource(latest) : "SetLogLevel" };
      }
      const value = started.values[key];
      const source = sourceText(setting, started.sources[key]);
      return { name, value: value === undefined ? "" : formatValue(setting, value), source };
    });
}

function levelSource({ sources }: ResolvedSettings): string {
  const setting = settings.find(({ key }) => key === "logLevel");
  return sourceText(present(setting, "there is no setting for the log level"), sources.logLevel);
}

function hasTerminal(): boolean {
  try {
    fs.closeSync(fs.openSync("/dev/tty", "r"));
    return true;
  } catch {
    return false;
  }
}
