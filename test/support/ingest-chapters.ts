/**
 * The chapters of docs/reference/rest.md that test/protocols/ingest/page.test.ts runs. test/protocols/rest-page.test.ts runs the
 * others.
 * @module
 */
export const openChapters: readonly string[] = [
  "Split a body into records",
  "Keys and times",
  "Long and live bodies",
  "Failures",
];

export const ingestChapters: readonly string[] = [...openChapters, "Tokens"];
