/**
 * The streams that `--streams` and `--exclude` choose.
 * @module
 */

import type { Selection } from "../archive/manifest.ts";
import { isSystemName, metaName } from "../model/stream-name.ts";
import { coversStream } from "../model/stream-pattern.ts";
import { BackupError } from "./backup-error.ts";

/** Undefined if the flags choose all streams. */
export function selectionOf({ streams = ["*"], exclude = [] }: Partial<Selection>): Selection | undefined {
  if (exclude.includes(metaName)) {
    throw new BackupError(`Cannot exclude ${metaName}: it lists the other streams.`, "usage");
  }
  if (streams.includes("*") && exclude.length === 0) return undefined;
  return { streams: [...new Set(streams)].sort(), exclude: [...new Set(exclude)].sort() };
}

/** System streams are chosen unless they are excluded. */
export function isChosen(selection: Selection | undefined, name: string): boolean {
  if (selection === undefined || name === metaName) return true;
  const covers = (pattern: string) => coversStream(pattern, name);
  return (isSystemName(name) || selection.streams.some(covers)) && !selection.exclude.some(covers);
}

/**
 * Checks that each pattern of `--streams` matches a stream, so that a misspelt name doesn't pass for a success.
 * @param holder What has the streams, such as "the cluster".
 */
export function checkMatches(
  selection: Selection | undefined,
  streams: readonly { readonly name: string }[],
  holder: string,
): void {
  const unmatched = selection?.streams.find(
    (pattern) => pattern !== "*" && !streams.some(({ name }) => coversStream(pattern, name)),
  );
  if (unmatched === undefined) return;
  throw new BackupError(`No stream of ${holder} matches "${unmatched}". Correct --streams.`, "notFound");
}

/** The flags of a selection. Empty for all streams. */
export function flagsOf(selection: Selection | undefined): string {
  if (selection === undefined) return "";
  const { streams, exclude } = selection;
  const only = streams.includes("*") ? [] : [`--streams ${streams.join()}`];
  return [...only, ...(exclude.length === 0 ? [] : [`--exclude ${exclude.join()}`])].join(" ");
}
