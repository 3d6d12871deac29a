import { CommandError, exitCodes } from "../common/exit.ts";
import { clientTls, peerTls, tokenSettings } from "./access-flags.ts";
import { clusterOptions } from "./cluster-flags.ts";
import { SettingsConflict } from "./conflict.ts";
import type { ResolvedSettings } from "./resolve.ts";
import { settings } from "./schema.ts";
import { sourceText } from "./values.ts";

/** @throws {CommandError} if settings conflict. The message names any environment variable or file that set them. */
export function checkCombination(resolved: ResolvedSettings): void {
  const { values, sources } = resolved;
  try {
    const tls = peerTls(values);
    checkStandalone(resolved);
    clusterOptions(values, tls);
    clientTls(values);
    tokenSettings(values);
    checkPush(resolved);
    checkJournal(resolved);
  } catch (error) {
    if (!(error instanceof SettingsConflict)) throw error;
    const places = settings
      .filter(({ key }) => error.keys.includes(key) && ["variable", "file"].includes(sources[key].kind))
      .map((setting) => `${setting.name} is set by ${sourceText(setting, sources[setting.key])}.`);
    throw new CommandError([error.message, ...places].join(" "), error.exitCode);
  }
}

function checkStandalone({ values, sources }: ResolvedSettings): void {
  if (values.peerListen !== undefined) return;
  const unused = settings.find(
    ({ key, group }) => (group === "cluster" || key === "peerCert") && sources[key].kind !== "default",
  );
  if (unused === undefined) return;
  throw new SettingsConflict(`--${unused.name} is only for a node of a cluster: add --peer-listen HOST:PORT`, [
    unused.key,
  ]);
}

function checkPush({ values: { pushKey, pushAllow } }: ResolvedSettings): void {
  if (pushKey !== undefined || pushAllow === undefined) return;
  throw new SettingsConflict("--push-allow is only for a node that pushes: add --push-key FILE", ["pushAllow"]);
}

function checkJournal({ values: { journalFiles, journalFileBytes } }: ResolvedSettings): void {
  if (journalFileBytes % 2 ** 20 === 0 && journalFiles * journalFileBytes <= 2 ** 32) return;
  const message =
    "Journal files must be a multiple of 1 MiB, and at most 4 GiB in total: change --journal-file-bytes or " +
    "--journal-files";
  throw new SettingsConflict(message, ["journalFiles", "journalFileBytes"], exitCodes.failed);
}
