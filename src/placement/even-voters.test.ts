import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { pino } from "pino";
import { EvenVotersWarning } from "./even-voters.ts";

/** Runs each check `atS` seconds after the start, and returns the first sentence of each warning. */
function warnings(...checks: readonly { atS: number; voters: string | undefined }[]): string[] {
  const logged: string[] = [];
  const even = new EvenVotersWarning(
    pino({ base: null }, { write: (line: string) => void logged.push(JSON.parse(line).msg) }),
  );
  for (const { atS, voters } of checks) even.check(voters?.split(" "), 1000 * atS);
  return logged.map((line) => line.split(". ")[0] ?? "");
}

const four = "The cluster has 4 voters, a, b, c, d: it survives no more failures than a cluster with 3";
const two = "The cluster has two voters, a, b: if either goes down, nothing can be appended";

describe("an even number of voters", () => {
  const cases = [
    {
      what: "causes one warning if it lasts",
      checks: [0, 9, 10, 11, 60, 600].map((atS) => ({ atS, voters: "a b c d" })),
      logged: [four],
    },
    {
      what: "causes no warning once it is odd",
      checks: [0, 20, 40].map((atS) => ({ atS, voters: "a b c" })),
      logged: [],
    },
    {
      what: "causes no warning during a change",
      checks: [
        { atS: 0, voters: "a" },
        { atS: 20, voters: "a b" },
        { atS: 29, voters: "a b" },
        { atS: 30, voters: "a b c" },
        { atS: 50, voters: "a b c" },
      ],
      logged: [],
    },
    {
      what: "causes another warning for another set of voters",
      checks: [
        { atS: 0, voters: "b a a d c" },
        { atS: 10, voters: "a b c d" },
        { atS: 20, voters: "a b c" },
        { atS: 40, voters: "a b" },
        { atS: 50, voters: "a b" },
      ],
      logged: [four, two],
    },
    {
      what: "is timed from when this node becomes the leader",
      checks: [
        { atS: 0, voters: "a b" },
        { atS: 5, voters: undefined },
        { atS: 12, voters: "a b" },
        { atS: 21, voters: "a b" },
        { atS: 22, voters: "a b" },
      ],
      logged: [two],
    },
  ];
  for (const { what, checks, logged } of cases) test(what, () => assert.deepEqual(warnings(...checks), logged));
});
