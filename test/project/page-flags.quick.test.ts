/** Every command, flag and npm script that a page mentions exists. This covers the commands that no test can run. */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { Command } from "commander";
import { createProgram } from "../../src/cli/program.ts";
import { commandLinesOf, pages, read, spansOf } from "../support/doc-pages.ts";

const program = createProgram(
  () => {},
  () => {},
);

/** What can precede the program's name. Elsewhere, "tailrace" is the name of an image, a user or a release. */
const launcher = /^|[|;&()] *|-- |npx |bin\/|=\S+ |docker (?:exec|run) .* (?=tailrace [a-z])/;
const invocation = new RegExp(`(?:${launcher.source})tailrace (?:-- )?(.*?)(?= [|>&]|[;)]|$)`, "g");

/** Flags that pages mention without their command, and that belong to Helm, Docker, flyctl and others. */
const foreignFlags = [
  ...["--atomic", "--rollback-on-failure", "--no-hooks", "--dry-run", "--set", "--stop-timeout", "--flycast"],
  ...["--exclude-machines", "--cacert", "--enable-row-security"],
  ...["--protocol", "--data-binary", "--auth-no-challenge", "--unstable-no-legacy-abort", "--rounds", "--peers"],
  "--install",
];

test("each tailrace command in a page has valid subcommands, flags and choices", () => {
  const found = pages.flatMap((page) =>
    codeOf(page).flatMap((code) => [...code.matchAll(invocation)].map(([, args = ""]) => ({ page, args }))),
  );
  assert.ok(found.length > 300, `only ${found.length} commands were found`);
  assert.deepEqual(
    found.flatMap(({ page, args }) => problemsIn(args).map((problem) => `${page}: tailrace ${args}: ${problem}`)),
    [],
  );
});

test("the check finds an unknown subcommand, flag and choice", () => {
  assert.deepEqual(["streams ls\\|drop", "read a --folow", "append a --routing no"].flatMap(problemsIn), [
    "unknown command drop",
    "unknown flag --folow",
    "invalid value no of --routing",
  ]);
});

test("each flag that a page mentions without its command exists", () => {
  const known = new Set([...flagsBelow(program), ...foreignFlags, "--help"]);
  // CONTRIBUTING.md and the examples describe the flags of other programs.
  const unknown = pages
    .filter((page) => page === "README.md" || page.startsWith("docs/"))
    .flatMap((page) =>
      spansOf(page)
        .flatMap((span) => /^--[a-z-]*[a-z](?=[ =]|$)/.exec(span) ?? [])
        .filter((flag) => !known.has(flag))
        .map((flag) => `${page}: ${flag}`),
    );
  assert.deepEqual(unknown, []);
});

test("each npm script that a page mentions exists", () => {
  const { scripts } = JSON.parse(read("package.json"));
  const unknown = pages.flatMap((page) =>
    codeOf(page)
      .flatMap((code) => [...code.matchAll(/npm run (?:-s )?([\w:-]+)/g)])
      .filter(([, name = ""]) => scripts[name] === undefined)
      .map(([command]) => `${page}: ${command}`),
  );
  assert.deepEqual(unknown, []);
});

function codeOf(page: string): string[] {
  return [...commandLinesOf(page), ...spansOf(page)];
}

/** Words in capitals are placeholders. In tables, `a\|b` lists alternatives. */
function problemsIn(args: string): string[] {
  const [, own, serveFlags] = /^(dev .*?) -- (.*)/.exec(args) ?? [];
  if (own !== undefined) return [...problemsIn(own), ...problemsIn(`serve ${serveFlags}`)];
  const words = args.split(" ");
  let command = program;
  while (command.commands.length > 0 && /^[a-z]/.test(words[0] ?? "")) {
    const parent = command;
    for (const name of words.shift()?.split("\\|") ?? []) {
      const child = parent.commands.find((each) => [each.name(), ...each.aliases()].includes(name));
      if (child === undefined) return [`unknown command ${name}`];
      command = child;
    }
  }
  return words.flatMap((word, i) => {
    if (!word.startsWith("--") || word === "--help") return [];
    const option = command.options.find(({ long }) => long === word);
    if (option === undefined) return [`unknown flag ${word}`];
    const value = words[i + 1] ?? "";
    const isInvalid = /^[a-z]/.test(value) && option.argChoices?.includes(value) === false;
    return isInvalid ? [`invalid value ${value} of ${word}`] : [];
  });
}

function flagsBelow(command: Command): string[] {
  return [...command.options.flatMap(({ long }) => long ?? []), ...command.commands.flatMap(flagsBelow)];
}
