import assert from "node:assert/strict";
import { describe, test } from "node:test";
import type { AuditEntry } from "./entry.ts";
import { kindsMax, Repetitions } from "./repetitions.ts";

const call = {
  address: "10.0.0.1",
  roles: [],
  serial: "",
  unverified: "",
  method: "LogService/Read",
  operation: "read",
  target: "",
  outcome: "denied",
  why: "",
  requestId: "",
};

const client = { name: "cert:a", isRationed: false };

function add(
  repetitions: Repetitions,
  nowMicros: number,
  facts: { stream?: string; target?: string; outcome?: string } = {},
) {
  return repetitions.add({ ...call, subject: "cert:a", stream: "a", ...facts }, client, nowMicros);
}

const shown = (entry: AuditEntry | undefined) =>
  entry && [entry.outcome, entry.stream, entry.count, entry.firstMicros, entry.lastMicros];

describe("repeated calls", () => {
  test("that fail get one entry at once, then one entry per interval", () => {
    const repetitions = new Repetitions();
    const written = [1, 2, 3, 4].map((micros) => shown(add(repetitions, micros)));
    assert.deepEqual(written, [["denied", "a", 1, 1, 1], undefined, undefined, undefined]);
    assert.deepEqual(repetitions.endInterval().map(shown), [["denied", "a", 3, 2, 4]]);
    assert.equal(add(repetitions, 5), undefined);
    assert.deepEqual(repetitions.endInterval().map(shown), [["denied", "a", 1, 5, 5]]);
  });

  test("get an entry at once again after an idle interval", () => {
    const repetitions = new Repetitions();
    add(repetitions, 1);
    assert.deepEqual(repetitions.endInterval(), []);
    assert.equal(repetitions.isEmpty, false);
    assert.deepEqual(repetitions.endInterval(), []);
    assert.equal(repetitions.isEmpty, true);
    assert.deepEqual(shown(add(repetitions, 9)), ["denied", "a", 1, 9, 9]);
  });

  test("are counted with the request id of the last one", () => {
    const repetitions = new Repetitions();
    const denied = { ...call, subject: "cert:a", stream: "a" };
    for (const requestId of ["1", "2", "3"]) repetitions.add({ ...denied, requestId }, client, 1);
    assert.deepEqual(
      repetitions.endInterval().map(({ count, requestId }) => [count, requestId]),
      [[2, "3"]],
    );
  });

  test("that succeed get up to ten entries at once", () => {
    const repetitions = new Repetitions();
    const written = Array.from({ length: 15 }, (_, at) => add(repetitions, at, { outcome: "ok" }));
    assert.equal(written.filter((entry) => entry !== undefined).length, 10);
    assert.deepEqual(repetitions.endInterval().map(shown), [["ok", "a", 5, 10, 14]]);
  });

  test("that change access tokens get an entry each, unless they fail", () => {
    const repetitions = new Repetitions();
    const targets = Array.from({ length: 15 }, (_, at) => `token:${at}`);
    const written = (outcome: string) =>
      targets.flatMap((target, at) => add(repetitions, at, { target, outcome })?.target ?? []);
    assert.deepEqual(written("ok"), targets);
    assert.deepEqual(written("limit_exceeded"), ["token:0"]);
    assert.deepEqual(repetitions.endInterval().map(shown), [["limit_exceeded", "a", 14, 1, 14]]);
  });

  test("are counted together beyond the limit, but never hide a success", () => {
    const repetitions = new Repetitions();
    for (let at = 0; at < kindsMax; at++) assert.notEqual(add(repetitions, at, { stream: `s${at}` }), undefined);
    for (let at = 0; at < 1000; at++) assert.equal(add(repetitions, 1000 + at, { stream: `more${at}` }), undefined);
    assert.deepEqual(shown(add(repetitions, 1, { outcome: "ok" })), ["ok", "a", 1, 1, 1]);
    assert.deepEqual(repetitions.endInterval().map(shown), [["others", "", 1000, 1000, 1999]]);
  });

  test("of one subject don't hide the denials of another", () => {
    const repetitions = new Repetitions();
    for (let at = 0; at < 2 * kindsMax; at++) add(repetitions, at, { stream: `s${at}` });
    const entry = repetitions.add({ ...call, subject: "cert:b", stream: "b" }, { ...client, name: "cert:b" }, 1);
    assert.equal(entry?.subject, "cert:b");
  });

  test("of a user get a few hundred entries a day, which count all calls", () => {
    const repetitions = new Repetitions();
    const user = { name: "jwt:app:eve", isRationed: true };
    const entries: AuditEntry[] = [];
    for (let minute = 1; minute <= 1440; minute++) {
      for (const facts of [{}, { outcome: "ok", target: "close" }, { outcome: "ok", stream: `s${minute}` }]) {
        const entry = repetitions.add({ ...call, subject: user.name, stream: "a", ...facts }, user, minute);
        if (entry) entries.push(entry);
      }
      entries.push(...repetitions.endInterval(minute === 1440));
    }
    assert.ok(entries.length < 400, `${entries.length} entries`);
    assert.deepEqual(new Set(entries.map(({ subject }) => subject)), new Set([user.name]));
    assert.equal(
      entries.reduce((sum, { count }) => sum + count, 0),
      3 * 1440,
    );
  });
});
