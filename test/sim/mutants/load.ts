/**
 * A Bun preload script. It applies the edits in `TAILRACE_MUTANT` to source files as they are loaded. The files on disk
 * are not changed.
 * @module
 */
import { readFileSync } from "node:fs";
import { escaped } from "../../support/escaped.ts";

/** A range of lines in a file, and its replacement. */
export interface Edit {
  readonly begin: number;
  readonly end: number;
  readonly text: string;
}

/** The edits of each file, ordered from the last line to the first. */
export type Edits = Readonly<Record<string, readonly Edit[]>>;

declare const Bun: {
  plugin(plugin: { name: string; setup(build: Build): void }): void;
};

interface Build {
  onLoad(on: { filter: RegExp }, load: (file: { path: string }) => { contents: string; loader: "ts" }): void;
}

const edits: Edits = JSON.parse(process.env["TAILRACE_MUTANT"] ?? "{}");

Bun.plugin({
  name: "mutant",
  setup(build) {
    for (const [path, all] of Object.entries(edits)) {
      build.onLoad({ filter: new RegExp(`^${escaped(path)}$`) }, () => {
        const lines = readFileSync(path, "utf8").split("\n");
        for (const { begin, end, text } of all) lines.splice(begin, end - begin, text);
        return { contents: lines.join("\n"), loader: "ts" };
      });
    }
  },
});
