import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { pino } from "pino";
import { EvenVotersWarning } from "./even-voters.ts";

/** Warnings of checks that find these voters, each so many seconds after the start. */
function warnings(...looks: readonly { atS: number; voters: string | undefined }[]): string[] {
  const said: string[] = [];
  const even = new EvenVotersWarning(
    pino({ base: null }, { write: (line: string) => void said.push(JSON.parse(line).msg) }),
  );
  for (const { atS, voters } of looks) even.check(voters?.split(" "), 1000 * atS);
  return said.map((line) => line.split(". ")[0] ?? "");
}

const four = "The cluster has 4 voters, a, b, c, d: it survives no more failures than a cluster with 3";
const two = "The cluster has two voters, a, b: while one of them is down, nothing can be appended";

describe("an even number of voters", () => {
  const cases = [
    {
      what: "causes one warning if it lasts",
      looks: [0, 9, 10, 11, 60, 600].map((atS) => ({ atS, voters: "a b c d" })),
      said: [four],
    },
    { what: "causes no warning once it is odd", looks: [0, 20, 40].map((atS) => ({ atS, voters: "a b c" })), said: [] },
    {
      what: "causes no warning during a change",
      looks: [
        { atS: 0, voters: "a" },
        { atS: 20, voters: "a b" },
        { atS: 29, voters: "a b" },
        { atS: 30, voters: "a b c" },
        { atS: 50, voters: "a b c" },
      ],
      said: [],
    },
    {
      what: "causes another warning for another set of voters",
      looks: [
        { atS: 0, voters: "b a a d c" },
        { atS: 10, voters: "a b c d" },
        { atS: 20, voters: "a b c" },
        { atS: 40, voters: "a b" },
        { atS: 50, voters: "a b" },
      ],
      said: [four, two],
    },
    {
      what: "is timed from when this node becomes the leader",
      looks: [
        { atS: 0, voters: "a b" },
        { atS: 5, voters: undefined },
        { atS: 12, voters: "a b" },
        { atS: 21, voters: "a b" },
        { atS: 22, voters: "a b" },
      ],
      said: [two],
    },
  ];
  for (const { what, looks, said } of cases) test(what, () => assert.deepEqual(warnings(...looks), said));
});
