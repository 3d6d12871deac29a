/**
 * The table of records in the console.
 * @module
 */
import type { Locator, Page } from "playwright-core";
import { until } from "../../support/until.ts";
import { rowsOf } from "./console.ts";

export const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);

/** The numbers from `first` to `last`, upward or downward. */
export function range(first: number, last: number): number[] {
  return Array.from({ length: Math.abs(last - first) + 1 }, (_, at) => first + Math.sign(last - first) * at);
}

export function button(within: Page | Locator, name: string): Locator {
  return within.getByRole("button", { name, exact: true });
}

export async function offsetsOf(page: Page): Promise<number[]> {
  return (await rowsOf(page, "Records")).map(([offset]) => Number(offset));
}

/** Waits until the table has exactly these records. */
export async function showsOffsets(page: Page, expected: readonly number[]): Promise<void> {
  let shown: number[] = [];
  await until(
    async () => {
      shown = await offsetsOf(page);
      return shown.join() === expected.join();
    },
    () => `shown: ${shown}\nexpected: ${expected}`,
  );
}
