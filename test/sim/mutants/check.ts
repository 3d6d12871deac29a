/**
 * Part of `npm run check`: compares the mutants with the markers in the source, and prints any mismatches.
 * @module
 */
import { readFileSync } from "node:fs";
import { join, relative } from "node:path";
import { lists } from "./lists.ts";
import { findMarkers, type Marker } from "./markers.ts";

const root = join(import.meta.dirname, "..", "..", "..");
const markers = await findMarkers(join(root, "src"));
const mutants = Object.values(lists).flatMap((list) => list.mutants);
const changes = mutants.flatMap((mutant) => [mutant, ...(mutant.also ?? [])]);
const placeOf = ({ path, line }: Marker) => `${relative(root, path)}:${line}`;
const problems: string[] = [];

for (const rule of new Set(changes.map((change) => change.rule))) {
  const places = markers.filter((marker) => marker.rule === rule).map(placeOf);
  if (places.length === 0) {
    problems.push(
      `No marker names the rule "${rule}" of test/sim/mutants/. Write "// rule ${rule}" above the statement that enforces ` +
        "it now. If the rule is no longer needed, remove its mutants and say why in the commit.",
    );
  }
  if (places.length > 1)
    problems.push(`Several markers name the rule "${rule}": ${places.join(", ")}. Give each its own name.`);
}
for (const marker of markers.filter(({ rule }) => !changes.some((change) => change.rule === rule))) {
  problems.push(`${placeOf(marker)}: the rule "${marker.rule}" has no mutant. Add one to test/sim/mutants/.`);
}
// Otherwise only `test:long` would notice that a mutant no longer compiles.
for (const marker of markers) {
  const source = readFileSync(marker.path, "utf8");
  const texts = changes
    .filter(({ rule }) => rule === marker.rule)
    .map((one) => ("instead" in one ? one.instead : one.before));
  for (const name of texts.join(" ").match(/#\w+/g) ?? []) {
    if (!source.includes(name))
      problems.push(`${placeOf(marker)}: a mutant of "${marker.rule}" uses ${name}, which this file lacks. Update it.`);
  }
}
for (const [i, { broken }] of mutants.entries()) {
  if (mutants.findIndex((mutant) => mutant.broken === broken) < i) problems.push(`Two mutants are called "${broken}".`);
}

for (const problem of problems) console.log(problem);
process.exitCode = problems.length > 0 ? 1 : 0;
