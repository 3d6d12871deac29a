/**
 * Cases with plain and conditional appends.
 * @module
 */
import { append, at, control, failed, logOf, read, refused, sees, unknown } from "./build.ts";
import type { Case } from "./case.ts";

const ab = logOf("a", "b");
const [a, b] = [append("a", [1, 2], at(ab, 0)), append("b", [3, 4], at(ab, 1))];

/** Appends without conditions. */
export const appendCases: readonly Case[] = [
  { name: "nothing happened", log: [], history: [], finds: [] },
  { name: "one append after the other", log: ab, history: [a, b], finds: [] },
  {
    name: "two concurrent appends are stored in either order",
    log: ab,
    history: [append("b", [1, 4], at(ab, 1)), append("a", [2, 3], at(ab, 0))],
    finds: [],
  },
  {
    name: "a later append is stored before an append that was already acknowledged",
    log: ab,
    history: [append("b", [1, 2], at(ab, 1)), append("a", [3, 4], at(ab, 0))],
    finds: ["real time"],
  },
  {
    name: "an acknowledged append is not in the log",
    log: logOf("a"),
    history: [a, b],
    finds: ["invariant 6"],
    isExplainedWithoutLog: true,
  },
  {
    name: "a different batch is at the acknowledged index",
    log: logOf("b"),
    history: [append("a", [1, 2], at(ab, 0)), append("b", [3, 4], unknown)],
    finds: ["invariant 6"],
    isExplainedWithoutLog: true,
  },
  {
    name: "an append was acknowledged with the wrong index",
    log: logOf("b", "a"),
    history: [append("a", [1, 4], at(ab, 0)), append("b", [2, 3], unknown)],
    finds: ["invariant 6"],
    isExplainedWithoutLog: true,
  },
  {
    name: "an acknowledged append was written twice",
    log: logOf("a", "a"),
    history: [append("a", [1, 2], at(ab, 0))],
    finds: ["outcome"],
    isExplainedWithoutLog: true,
  },
  {
    name: "an acknowledgement has the wrong digest",
    log: logOf("a"),
    history: [append("a", [1, 2], at([{ index: 0, baseOffset: 0, count: 1, digest: "/b" }], 0))],
    finds: ["invariant 6"],
    isExplainedWithoutLog: true,
    onlyDigest: true,
  },
  {
    name: "an append was acknowledged with the wrong offsets",
    log: logOf({ value: "a", count: 2 }),
    history: [append("a", [1, 2], at(logOf("a"), 0), { count: 2 })],
    finds: ["invariant 6"],
  },
  {
    name: "a batch of the log has fewer records than were appended",
    log: logOf("a"),
    history: [append("a", [1, 2], at(logOf("a"), 0), { count: 2 })],
    finds: ["invariant 6"],
  },
  {
    name: "a failed append is not in the log",
    log: logOf("a"),
    history: [a, append("b", [3, 4], failed)],
    finds: [],
  },
  {
    name: "a failed append is in the log",
    log: ab,
    history: [a, append("b", [3, 4], failed)],
    finds: ["outcome"],
    isExplainedWithoutLog: true,
  },
  { name: "no client appended a batch", log: ab, history: [a], finds: ["outcome"], isExplainedWithoutLog: true },
  {
    name: "records without a client's value are in the log",
    log: logOf({ count: 1 }),
    history: [],
    finds: ["outcome"],
    isExplainedWithoutLog: true,
  },
  {
    name: "an append of unknown outcome was written",
    log: ab,
    history: [a, append("b", [3, 4], unknown)],
    finds: [],
  },
  {
    name: "an append of unknown outcome was not written",
    log: logOf("a"),
    history: [a, append("b", [3, 4], unknown)],
    finds: [],
  },
  {
    name: "an append of unknown outcome was written long after its client had gone",
    log: logOf("a", "b", "c"),
    history: [a, append("c", [3, 4], unknown), append("b", [5, 6], at(ab, 1))],
    finds: [],
  },
  {
    name: "an append of unknown outcome was written before it began",
    log: logOf("b", "a"),
    history: [append("a", [1, 2], at(logOf("b", "a"), 1)), append("b", [3, 4], unknown)],
    finds: ["real time"],
  },
  {
    name: "an append of unknown outcome was written twice",
    log: logOf("a", "a"),
    history: [append("a", [1, 2], unknown)],
    finds: ["outcome"],
    isExplainedWithoutLog: true,
  },
  {
    name: "control batches are interleaved with the clients' batches",
    log: logOf(control, "a", control, control),
    history: [append("a", [1, 2], at(logOf(control, "a"), 1)), read([3, 4], sees(logOf(control, "a"), 1))],
    finds: [],
  },
  {
    name: "the log's indexes have a gap",
    log: ab.map((batch) => ({ ...batch, index: batch.index * 2 })),
    history: [a, append("b", [3, 4], unknown)],
    finds: ["log"],
    isExplainedWithoutLog: true,
  },
  {
    name: "the log's offsets have a gap",
    log: ab.map((batch) => ({ ...batch, baseOffset: batch.baseOffset * 2 })),
    history: [a, append("b", [3, 4], unknown)],
    finds: ["log"],
    isExplainedWithoutLog: true,
  },
];

/** Appends at an expected offset. */
export const conditionCases: readonly Case[] = [
  {
    name: "a conditional append is stored at its offset",
    log: ab,
    history: [a, append("b", [3, 4], at(ab, 1), { expectedOffset: 1 })],
    finds: [],
  },
  {
    name: "a conditional append was accepted at the wrong offset",
    log: ab,
    history: [a, append("b", [3, 4], at(ab, 1), { expectedOffset: 0 })],
    finds: ["condition"],
  },
  {
    name: "a conditional append of unknown outcome was accepted at the wrong offset",
    log: ab,
    history: [a, append("b", [3, 4], unknown, { expectedOffset: 2 })],
    finds: ["condition"],
    isExplainedWithoutLog: true,
  },
  {
    name: "a conditional append is rejected because of a concurrent append",
    log: logOf("a"),
    history: [
      append("a", [1, 4], at(ab, 0)),
      append("b", [2, 3], refused({ kind: "offset", nextOffset: 1 }), { expectedOffset: 0 }),
    ],
    finds: [],
  },
  {
    name: "a conditional append is rejected because of an append that began later",
    log: logOf("a"),
    history: [
      append("b", [1, 2], refused({ kind: "offset", nextOffset: 1 }), { expectedOffset: 0 }),
      append("a", [3, 4], at(ab, 0)),
    ],
    finds: ["real time"],
  },
  {
    name: "a deposed leader rejects with a stale next offset",
    log: ab,
    history: [a, b, append("c", [5, 6], refused({ kind: "offset", nextOffset: 1 }), { expectedOffset: 0 })],
    finds: ["invariant 8"],
  },
  {
    name: "a conditional append is rejected with a next offset that never existed",
    log: ab,
    history: [a, b, append("c", [5, 6], refused({ kind: "offset", nextOffset: 3 }), { expectedOffset: 0 })],
    finds: ["invariant 8"],
  },
  {
    name: "a conditional append is rejected although the reported offset is the expected one",
    log: logOf("a"),
    history: [a, append("b", [3, 4], refused({ kind: "offset", nextOffset: 1 }), { expectedOffset: 1 })],
    finds: ["condition"],
  },
  {
    name: "an append without a condition is rejected for its offset",
    log: logOf("a"),
    history: [a, append("b", [3, 4], refused({ kind: "offset", nextOffset: 1 }))],
    finds: ["condition"],
  },
  {
    name: "an append that was rejected is in the log",
    log: ab,
    history: [a, append("b", [3, 4], refused({ kind: "offset", nextOffset: 1 }), { expectedOffset: 0 })],
    finds: ["outcome"],
    isExplainedWithoutLog: true,
  },
];
