/**
 * The dead letters that this browser has sent back. The marks only inform the user: the stream rejects repeats.
 * @module
 */
import { withStorage } from "../core/storage.ts";
import type { Letter, Route } from "./letters.ts";

const storageKey = "tailrace-sent-back";
const marksMax = 10_000;

/** The append time tells the letter from one of another cluster that had this address. */
export function markOf({ stream, deadLetters }: Route, { record }: Letter): string {
  return `${stream.id}/${deadLetters.id}/${record.offset}/${record.appendTime?.seconds}`;
}

export function loadMarks(): Set<string> {
  return new Set(withStorage((storage) => storage.getItem(storageKey))?.split(" "));
}

export function addMarks(marks: readonly string[]): void {
  const kept = [...new Set([...loadMarks(), ...marks])].slice(-marksMax);
  withStorage((storage) => storage.setItem(storageKey, kept.join(" ")));
}
