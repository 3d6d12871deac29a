import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { streamEntry } from "../../../test/support/stream-entry.ts";
import type { NodeCopies, StreamCopy } from "../../peer/copies.ts";
import { diskOf, nodeOf } from "../../raft/types.ts";
import type { SoleVoter } from "../../wire/catalogue.ts";
import { copyLeft, findLosses, nodeToRepair, repairedLosses } from "./lost-copies.ts";

const [a, b, c, d, e, o] = ["a/01/0", "b/02/0", "c/03/0", "d/04/0", "e/05/0", "o/09/0"];
const three = [a, d, e];
const five = [a, b, c, d, e];

function copy(replica: string, voters: readonly string[], changed: Partial<StreamCopy> = {}): StreamCopy {
  return { group: 7, replica, voters, term: 3, endIndex: 100, endOffset: 1000, isLed: false, ...changed };
}

const blank = (replica: string, voters: readonly string[]) =>
  copy(replica, voters, { term: 0, endIndex: 1, endOffset: 0 });
const repaired = (replica: string, endIndex: number) => copy(replica.replace(/0$/, "1"), three, { endIndex });

interface Case {
  readonly name: string;
  readonly copies: readonly StreamCopy[];
  /** The replicas of generation 0 on the running disks that report no copy. */
  readonly bare?: readonly string[];
  readonly firstVoters?: readonly string[];
  readonly nodes?: readonly string[];
  /** The disks that may have held the stream, according to `_meta`. */
  readonly holders?: readonly string[];
  readonly soleVoter?: SoleVoter;
  readonly named?: readonly string[];
  readonly unnamed?: readonly string[];
  /** Undefined if the stream has not lost its majority. */
  readonly expected: { best?: string; missing?: string[]; isPending?: true; toRepair?: string } | undefined;
}

function check(cases: readonly Case[]): void {
  for (const one of cases) {
    const { copies, bare = [], firstVoters = three, nodes = ["a", "d", "e"], holders = [], soleVoter } = one;
    const { named = ["d", "e"], unnamed = [] } = one;
    test(one.name, () => {
      const answers = new Map<string, NodeCopies>([
        ...bare.map((replica) => [nodeOf(replica), { disk: diskOf(replica), copies: [] }] as const),
        ...copies.map((found) => [nodeOf(found.replica), { disk: diskOf(found.replica), copies: [found] }] as const),
      ]);
      const [found] = findLosses({
        streams: [{ ...streamEntry(7, "s", firstVoters, nodes), ...(soleVoter && { soleVoter }) }],
        answers,
        unnamed,
        history: { voters: holders, holders: () => holders },
        isGivenUp: (replica) => named.includes(nodeOf(replica)),
      }).lost;
      const actual = found && {
        ...(copyLeft(found) && { best: copyLeft(found)?.replica }),
        ...(found.missing.length > 0 && { missing: found.missing }),
        ...(found.isPending && { isPending: true }),
        ...(nodeToRepair(found) && { toRepair: nodeToRepair(found) }),
      };
      assert.deepEqual(actual, one.expected);
    });
  }
}

describe("a stream is lost if no copy can win an election", () =>
  check([
    { name: "one of three is left", copies: [copy(a, three)], expected: { best: a } },
    { name: "two of three are left", copies: [copy(a, three), copy(d, three, { endIndex: 9 })], expected: undefined },
    {
      name: "a node is back with an empty disk",
      copies: [copy(a, three), blank("d/14/0", three)],
      expected: { best: a },
    },
    {
      name: "the only voter is corrupt, so no observer may replace it",
      copies: [copy(a, [a], { isCorrupt: true, isLed: true }), copy(o, [a])],
      expected: { best: a, toRepair: "a" },
    },
    {
      name: "all voters are corrupt",
      copies: three.map((voter) => copy(voter, three, { isCorrupt: true })),
      expected: { best: a, toRepair: "a" },
    },
    {
      name: "corrupt voters can still repair themselves from an intact one",
      copies: three.map((voter) => copy(voter, three, voter === e ? {} : { isCorrupt: true })),
      expected: undefined,
    },
    { name: "one copy was repaired", copies: [copy(a, three), copy(d, three), repaired(e, 30)], expected: undefined },
    {
      name: "two copies were repaired",
      copies: [copy(a, three), repaired(d, 20), repaired(e, 30)],
      expected: { best: a },
    },
    { name: "a voter is about to create its log", copies: [copy(a, three)], bare: [d], expected: undefined },
    { name: "all voters are about to create their logs", copies: [], bare: three, expected: undefined },
    { name: "no node is left", copies: [], expected: {} },
    {
      name: "the only voter has a new disk, and no log yet",
      firstVoters: ["d/04/0"],
      nodes: ["d"],
      copies: [],
      bare: ["d/14/0"],
      expected: {},
    },
    {
      name: "a standalone node created it",
      firstVoters: ["/01/0"],
      nodes: [],
      copies: [],
      bare: [a],
      expected: undefined,
    },
    {
      name: "it is moving away from a node that runs",
      firstVoters: [b],
      nodes: ["a"],
      copies: [blank(a, [b]), copy(c, [c])],
      expected: undefined,
    },
    {
      name: "its first voter runs, but has given it away",
      firstVoters: [b],
      nodes: ["a"],
      copies: [blank(a, [b]), copy("b/02/1", [b], { term: 0, endIndex: 0 })],
      expected: {},
    },
    {
      name: "only an observer knows of a change of voters that would cost the majority",
      copies: [copy(o, [a, d], { endIndex: 101 }), copy(a, three), copy(e, three)],
      expected: undefined,
    },
    {
      name: "only an observer knows of a change of voters that would restore the majority",
      copies: [copy(o, [a, b, d], { endIndex: 101 }), copy(a, [a, d]), copy(b, [a, d])],
      expected: { best: o },
    },
    {
      name: "a removed voter has the longer log, and so refuses its vote",
      copies: [copy(e, [a, d], { endIndex: 101 }), copy(a, three)],
      expected: { best: e },
    },
  ]));

describe("the most complete copy continues", () =>
  check([
    {
      name: "by its term first",
      copies: [copy(a, five, { term: 2, endIndex: 200 }), copy(b, five)],
      expected: { best: b },
    },
    { name: "even an observer's", copies: [copy(a, three), copy(o, three, { endIndex: 101 })], expected: { best: o } },
    {
      name: "an intact voter among equals",
      copies: [copy(a, five, { isCorrupt: true }), copy(o, five), copy(b, five)],
      expected: { best: b },
    },
    {
      name: "never a placeholder",
      copies: [copy(a, [a, d]), copy("d/04/1", [a, d], { term: 9, endIndex: 0 })],
      expected: { best: a },
    },
    {
      name: "after a repair if it is corrupt",
      copies: [copy(a, three, { isCorrupt: true })],
      expected: { best: a, toRepair: "a" },
    },
    {
      name: "once no copy reports a leader",
      copies: [copy(a, three, { isLed: true })],
      expected: { best: a, isPending: true },
    },
    {
      name: "once all copies are opened",
      copies: [copy(a, five, { term: 0, endIndex: 0 }), copy(b, five)],
      expected: { best: b, isPending: true },
    },
    {
      name: "unless an earlier decision is not carried out yet",
      soleVoter: { replica: a, endIndex: 100, number: 1 },
      copies: [copy(a, three), copy(o, three, { endIndex: 101 })],
      expected: { best: a, isPending: true },
    },
    {
      name: "if the chosen one is lost too",
      soleVoter: { replica: e, endIndex: 100, number: 1 },
      copies: [copy(a, three)],
      expected: { best: a },
    },
    {
      name: "if the chosen one was rebuilt",
      soleVoter: { replica: a, endIndex: 100, number: 1 },
      copies: [blank("a/01/1", three), copy(o, three)],
      expected: { best: o },
    },
  ]));

describe("the operator must name", () =>
  check([
    { name: "a node that is down", copies: [copy(a, three)], unnamed: ["c"], expected: { best: a, missing: ["c"] } },
    {
      name: "a voter that runs on another disk",
      copies: [copy(a, [a, b, d])],
      bare: ["b/12/0"],
      expected: { best: a, missing: ["b"] },
    },
    {
      name: "a node to whose earlier disk the stream had moved",
      firstVoters: [d],
      nodes: ["a"],
      holders: [d, "a/00/0", a],
      copies: [blank(a, [d])],
      expected: { missing: ["a"] },
    },
    {
      name: "no node whose new disk the log knows",
      holders: ["a/00/0", ...three],
      copies: [copy(a, ["a/00/0", ...three])],
      expected: { best: a },
    },
    {
      name: "no node whose replica was only rebuilt",
      copies: [copy(a, [a, b, d]), copy("b/02/1", [a, b, d], { endIndex: 1 })],
      expected: { best: a },
    },
  ]));

test("a repaired only copy waits for the repair of an observer's copy whose end is unknown", () => {
  const own = copy("a/01/1", [a], { endIndex: 10 });
  const isPending = (observed: StreamCopy) => {
    const answers = new Map(
      [own, observed].map((one) => [nodeOf(one.replica), { disk: diskOf(one.replica), copies: [one] }]),
    );
    const streams = [streamEntry(7, "s", [a], ["a"])];
    return repairedLosses({ streams, answers, node: "a", observers: ["o"] }).map((loss) => loss.isPending);
  };
  const unreadable = copy(o, [a], { term: 0, endIndex: 0, endOffset: 0, isCorrupt: true });
  assert.deepEqual([isPending(unreadable), isPending(copy(o, [a]))], [[true], [false]]);
});
