import assert from "node:assert/strict";
import { describe, test } from "node:test";
import type { NodeCopies, StreamCopy } from "../peer/copies.ts";
import type { SoleVoter, StoredStream } from "../wire/catalogue.ts";
import { copyLeft, lostMajorities } from "./lost-copies.ts";

const [a, b, c, d, e] = ["a/01/0", "b/02/0", "c/03/0", "d/04/0", "e/05/0"];

function copy(replica: string, voters: readonly string[], changed: Partial<StreamCopy> = {}): StreamCopy {
  return { group: 7, replica, voters, term: 3, endIndex: 100, endOffset: 1000, isLed: false, ...changed };
}

interface Case {
  readonly name: string;
  readonly nodes?: readonly string[];
  /** The disks that may have held the stream, according to `_meta`. */
  readonly holders?: readonly string[];
  readonly isTrimmed?: true;
  readonly lostDisks?: readonly string[];
  readonly soleVoter?: SoleVoter;
  readonly lost?: readonly string[];
  /** The copy that each responding node reports. Undefined if the node has none. */
  readonly copies: Readonly<Record<string, StreamCopy | undefined>>;
  readonly disks?: Readonly<Record<string, string>>;
  readonly unsure?: readonly string[];
  /** Undefined if the stream did not lose its majority. */
  readonly expected:
    | { readonly best?: string; readonly missing?: readonly string[]; readonly isPending?: true }
    | undefined;
}

describe("recovery of a stream with copies on lost disks", () => {
  const three = [a, d, e];
  const five = [a, b, c, d, e];
  /** A new, empty replica. Its log names only the stream's first voter. */
  const blank = copy("a/01/1", [b], { term: 0, endIndex: 1, endOffset: 0 });
  const moved = { nodes: ["a"], holders: [b, d, a], lost: ["d"], disks: { b: "02" } };
  const repaired = (replica: string, endIndex: number) => copy(replica.replace(/0$/, "1"), three, { endIndex });
  const cases: readonly Case[] = [
    {
      name: "an intact copy continues beside two repaired ones, though no node is named",
      lost: [],
      copies: { a: copy(a, three), d: repaired(d, 20), e: repaired(e, 30) },
      expected: { best: a },
    },
    {
      name: "one repaired copy needs no recovery",
      lost: [],
      copies: { a: copy(a, three), d: copy(d, three), e: repaired(e, 30) },
      expected: undefined,
    },
    {
      name: "repaired copies wait for an intact one that is down",
      lost: [],
      copies: { d: repaired(d, 20), e: repaired(e, 30) },
      expected: { best: "e/05/1", missing: ["a"], isPending: true },
    },
    {
      name: "repaired copies wait for a running node that can't load its log",
      lost: [],
      copies: { a: copy(a, [a], { endIndex: 0 }), d: copy("d/04/1", [d]), e: copy("e/05/1", [d], { endIndex: 20 }) },
      expected: { best: "d/04/1", isPending: true },
    },
    {
      name: "a placeholder shows that a voter is gone, but never continues",
      lost: [],
      nodes: ["a"],
      copies: { a: copy(a, [a, d]), d: copy("d/04/1", [a, d], { term: 9, endIndex: 0 }) },
      expected: { best: a },
    },
    {
      name: "replaced replicas wait for silent nodes, to which the stream may have moved meanwhile",
      lost: [],
      unsure: ["b", "c"],
      copies: { a: copy(a, three), d: repaired(d, 1), e: repaired(e, 1) },
      expected: { best: a, missing: ["b", "c"], isPending: true },
    },
    {
      name: "of equal copies, an intact voter continues",
      lost: ["c", "d", "e"],
      copies: { a: copy(a, five, { isCorrupt: true }), o: copy("o/09/0", five), b: copy(b, five) },
      expected: { best: b },
    },
    { name: "the surviving copy continues", copies: { a: copy(a, three) }, expected: { best: a } },
    {
      name: "recovery waits for a leader that has not noticed the loss yet",
      copies: { a: copy(a, three, { isLed: true }) },
      expected: { best: a, isPending: true },
    },
    { name: "nothing is lost while a majority survives", copies: { a: copy(a, [a, b, d]) }, expected: undefined },
    {
      name: "nothing is lost if the nodes respond and still have their disks",
      copies: { a: copy(a, three), d: copy(d, three) },
      expected: undefined,
    },
    {
      name: "a copy is lost if its node came back with an empty disk",
      copies: { a: copy(a, three), d: copy("d/14/0", three, { term: 0, endIndex: 1 }) },
      disks: { d: "14" },
      expected: { best: a },
    },
    {
      name: "the copy with the highest term continues, even if another is longer",
      lost: ["c", "d", "e"],
      copies: { a: copy(a, five, { term: 2, endIndex: 200 }), b: copy(b, five) },
      expected: { best: b },
    },
    {
      name: "within a term the longest copy continues, even if it is not a voter",
      lost: ["c", "d", "e"],
      copies: { a: copy(a, five), b: copy(b, five), o: copy("o/09/0", five, { endIndex: 101 }) },
      expected: { best: "o/09/0" },
    },
    {
      name: "no copy continues while another may have more records",
      lost: ["c", "d", "e"],
      copies: { a: copy(a, five) },
      expected: { best: a, missing: ["b"], isPending: true },
    },
    {
      name: "a decision stands until it is carried out",
      soleVoter: { replica: a, endIndex: 100, number: 1 },
      copies: { a: copy(a, three), o: copy("o/09/0", three, { endIndex: 101 }) },
      expected: { best: a, isPending: true },
    },
    {
      name: "no other copy continues while the chosen one is unreachable",
      soleVoter: { replica: "b/02/0", endIndex: 100, number: 1 },
      copies: { a: copy(a, three) },
      expected: { missing: ["b"], isPending: true },
    },
    {
      name: "another copy continues if the chosen one is lost too",
      soleVoter: { replica: e, endIndex: 100, number: 1 },
      copies: { a: copy(a, three) },
      expected: { best: a },
    },
    {
      name: "another copy continues if the chosen one was rebuilt after corruption",
      soleVoter: { replica: a, endIndex: 100, number: 1 },
      copies: { a: { ...blank, voters: three }, o: copy("o/09/0", three) },
      expected: { best: "o/09/0" },
    },
    {
      name: "nothing is decided while the chosen copy is being opened",
      soleVoter: { replica: a, endIndex: 100, number: 1 },
      copies: { a: undefined, o: copy("o/09/0", three) },
      disks: { a: "01" },
      expected: { isPending: true },
    },
    {
      name: "another copy continues if the chosen one has led since, and may have moved the stream",
      soleVoter: { replica: "", endIndex: 0, number: 2 },
      copies: { a: copy(a, three), b: undefined },
      disks: { b: "02" },
      expected: { best: a },
    },
    {
      name: "an outdated copy does not continue while the stream's nodes are down",
      lost: ["a"],
      copies: { a: copy(a, ["a/00/0"]) },
      expected: { best: a, missing: ["d", "e"], isPending: true },
    },
    {
      name: "recovery doesn't wait for an earlier disk whose successor votes",
      holders: ["a/00/0", ...three],
      copies: { a: copy(a, ["a/00/0", ...three]) },
      expected: { best: a },
    },
    {
      name: "an earlier disk that the majority needs is reported, and not given up unless its node is named",
      copies: { a: copy(a, [a, b, d]), b: undefined },
      disks: { b: "12" },
      expected: { best: a, missing: ["b"], isPending: true },
    },
    {
      name: "recovery doesn't wait for an earlier generation of a replica",
      copies: { a: copy(a, [a, b, d]), b: copy("b/02/1", [a, b, d], { endIndex: 1 }) },
      expected: { best: a },
    },
    ...[d, "d/14/0"].map(
      (voter): Case => ({
        name: `a blank copy waits for any node that is down, though its voter ${voter} matches the placement`,
        nodes: ["d", "e"],
        copies: { d: { ...blank, replica: "d/14/0", voters: [voter, e] } },
        unsure: ["c"],
        expected: { missing: ["c"], isPending: true },
      }),
    ),
    {
      name: "a stream is not emptied unless the node whose earlier disk had it is named",
      nodes: ["a"],
      copies: { a: { ...blank, voters: ["a/00/0"] } },
      expected: { missing: ["a"], isPending: true },
    },
    ...[b, d].map(
      (first): Case => ({
        name: `a stream that has moved from ${first} is not emptied unless its new node is named`,
        holders: [first, "a/00/0", a],
        nodes: ["a"],
        copies: { a: { ...blank, voters: [first] }, b: undefined },
        disks: { b: "02" },
        expected: { missing: ["a"], isPending: true },
      }),
    ),
    ...[blank, undefined].flatMap((left): Case[] => {
      const kind = left ? "a blank copy" : "no copy";
      const lostOnD = { ...moved, nodes: [left ? "a" : "d"], copies: { a: left, b: undefined, c: undefined } };
      const setAside = { ...lostOnD, holders: [b, c, d], disks: { b: "02", c: "13" } };
      const waitsFor = (...missing: string[]) => ({ missing, isPending: true as const });
      return [
        { name: `a stream with ${kind} waits for the disk that it was leaving`, ...setAside, expected: waitsFor("c") },
        { name: `a stream with ${kind} doesn't wait for a named node`, ...setAside, lost: ["c", "d"], expected: {} },
        { name: `a stream with ${kind} doesn't wait for a lost disk`, ...setAside, lostDisks: ["c/03"], expected: {} },
        {
          name: `a stream with ${kind} and an unknown past waits for all nodes`,
          ...lostOnD,
          holders: [],
          isTrimmed: true,
          expected: waitsFor("a", "b", "c"),
        },
      ];
    }),
    {
      name: "an outdated copy waits for an earlier disk that it doesn't know",
      holders: [...three, c],
      copies: { a: copy(a, three), c: undefined },
      disks: { c: "13" },
      expected: { best: a, missing: ["c"], isPending: true },
    },
    {
      name: "a blank copy continues on the disk on which the stream was created",
      copies: { a: { ...blank, replica: a, voters: three } },
      expected: {},
    },
    {
      name: "a stream without any copy waits for a node that it may not have left",
      nodes: ["d"],
      copies: {},
      unsure: ["c"],
      expected: { missing: ["c"], isPending: true },
    },
    { name: "all copies may be lost", nodes: ["d", "e"], copies: {}, expected: {} },
    {
      name: "all copies are lost if only a new replica exists",
      nodes: ["d"],
      lost: ["d"],
      copies: { d: copy("d/14/0", [d], { term: 0, endIndex: 1, endOffset: 0 }) },
      disks: { d: "14" },
      expected: {},
    },
    {
      name: "a node that does not answer may have a copy",
      nodes: ["b", "d", "e"],
      copies: {},
      expected: { missing: ["b"], isPending: true },
    },
    { name: "a majority may still have copies", nodes: ["b", "c", "d"], copies: {}, expected: undefined },
    {
      name: "all copies are lost if a new replica knows only a former voter",
      ...moved,
      copies: { a: blank, b: undefined },
      expected: {},
    },
    {
      name: "a new replica does not continue while another node may have the stream",
      ...moved,
      copies: { a: blank, b: undefined },
      unsure: ["c"],
      expected: { missing: ["c"], isPending: true },
    },
    {
      name: "nothing is lost while the stream moves from a node that answers",
      ...moved,
      copies: { a: blank, c: copy(c, [c]) },
      expected: undefined,
    },
    {
      name: "nothing is lost while the first voter is creating the stream",
      ...moved,
      nodes: ["b"],
      copies: { a: blank, b: undefined },
      expected: undefined,
    },
  ];
  for (const one of cases) {
    const {
      name,
      nodes = ["a", "d", "e"],
      soleVoter,
      lost = ["d", "e"],
      copies,
      disks = {},
      unsure = [],
      expected,
    } = one;
    test(name, () => {
      const creation = { name: "s", startOffset: 0, checkpoint: new Uint8Array(0) };
      const stream: StoredStream = {
        id: 7,
        createdMicros: 0,
        creation,
        nodes,
        isDeleting: false,
        ...(soleVoter && { soleVoter }),
      };
      const answers = new Map<string, NodeCopies>();
      for (const [node, found] of Object.entries(copies)) {
        const disk = disks[node] ?? found?.replica.split("/")[1];
        answers.set(node, { disk: `${node}/${disk}`, copies: found ? [found] : [] });
      }
      const { holders = [], isTrimmed, lostDisks = [] } = one;
      const history = { voters: holders, holders: () => holders, covers: () => !isTrimmed };
      const everVoted = ["a", "b", "c", "d", "e"];
      const seen = { streams: [stream], lostNodes: lost, answers, unsure, history, everVoted, lostDisks };
      const [found] = lostMajorities(seen);
      const actual = found && {
        ...(copyLeft(found) && { best: copyLeft(found)?.replica }),
        ...(found.missing.length > 0 && { missing: found.missing }),
        ...(found.isPending && { isPending: true }),
      };
      assert.deepEqual(actual, expected);
    });
  }
});
