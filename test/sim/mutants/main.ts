/**
 * `npm run mutants -- [log|cluster|catalogue|gossip] [part of a name]`: runs mutants and prints which tests detected them.
 * @module
 */
import { lists } from "./lists.ts";
import { tryMutant } from "./runner.ts";

const [, , ...words] = process.argv;
const named = lists[words[0] ?? ""];
const part = words.slice(named ? 1 : 0).join(" ");
let [tried, missed] = [0, 0];
for (const list of named ? [named] : Object.values(lists)) {
  for (const mutant of list.mutants) {
    if (!`${mutant.rule}: ${mutant.broken}`.includes(part)) continue;
    tried += 1;
    console.log(`${mutant.rule}: ${mutant.broken}`);
    try {
      const { failed, passed, output } = await tryMutant(list, mutant, { withRuns: true });
      for (const what of failed) console.log(`  noticed by ${what}`);
      if (passed.length === 0) continue;
      console.log(`${output}\n  NOT NOTICED by ${passed.join(", ")}`);
    } catch (error) {
      console.log(`  ${error instanceof Error ? error.message : error}`);
    }
    missed += 1;
  }
}
console.log(`${tried} mutants, ${missed} not noticed`);
process.exitCode = missed > 0 || tried === 0 ? 1 : 0;
