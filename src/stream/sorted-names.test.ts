import assert from "node:assert/strict";
import { describe, test } from "node:test";
import fc from "../../test/support/properties.ts";
import { isSystemName } from "../model/stream-name.ts";
import { SortedNames } from "./sorted-names.ts";

const name = fc.stringMatching(/^[aAb_/.-]{1,5}$/);
const withId = (name: string) => ({ name, id: name.length });
const change = fc.record({ name, isAdded: fc.boolean() });

describe("SortedNames", () => {
  test("pages match a sorted list of all names", () => {
    fc.assert(
      fc.property(
        fc.uniqueArray(name),
        fc.array(change),
        fc.record({ prefix: fc.oneof(fc.constant(""), name), after: fc.option(name, { nil: undefined }) }),
        fc.integer({ min: 1, max: 5 }),
        (first, changes, { prefix, after }, limit) => {
          const names = new SortedNames(first.map(withId));
          const model = new Set(first);
          for (const { name, isAdded } of changes) {
            if (isAdded && !model.has(name)) {
              model.add(name);
              names.add(withId(name));
            } else if (!isAdded && model.has(name)) {
              model.delete(name);
              names.delete(name);
            }
          }
          const expected = [...model]
            .filter((name) => name.startsWith(prefix) && (isSystemName(prefix) || !isSystemName(name)))
            .filter((name) => after === undefined || Buffer.compare(Buffer.from(name), Buffer.from(after)) > 0)
            .sort((a, b) => Buffer.compare(Buffer.from(a), Buffer.from(b)));
          const request = after === undefined ? { prefix, limit } : { prefix, after, limit };
          assert.deepEqual(names.page(request), {
            streams: expected.slice(0, limit).map(withId),
            ...(expected.length > limit && { next: expected[limit - 1] }),
          });
        },
      ),
    );
  });

  test("consecutive pages return each of 10,000 names once", () => {
    const all = Array.from({ length: 10_000 }, (_, at) => `s${(at * 7919) % 10_000}`);
    const gone = Array.from({ length: 3_000 }, (_, at) => `s5-${at}`);
    const names = new SortedNames(all.slice(0, 2_000).map(withId));
    for (const name of [...gone, ...all.slice(2_000)]) names.add(withId(name));
    for (const name of gone) names.delete(name);
    const seen: string[] = [];
    for (let after: string | undefined = ""; after !== undefined; ) {
      const page = names.page({ prefix: "", after, limit: 999 });
      seen.push(...page.streams.map(({ name }) => name));
      after = page.next;
    }
    assert.deepEqual(seen, [...all].sort());
  });
});
