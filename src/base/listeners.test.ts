import assert from "node:assert/strict";
import { test } from "node:test";
import { Listeners } from "./listeners.ts";

test("listeners are called in order until they are removed, however many there are", () => {
  const listeners = new Listeners();
  const called: string[] = [];
  const add = (name: string) => listeners.add(() => called.push(name));
  const call = () => {
    listeners.call();
    return called.splice(0).join("");
  };
  assert.equal(call(), "");
  const [removeA, removeB, removeC] = [add("a"), add("b"), add("c")];
  assert.equal(call(), "abc");
  removeA();
  removeC();
  removeC();
  assert.equal(call(), "b");
  const removeD = add("d");
  assert.equal(call(), "bd");
  removeB();
  removeD();
  assert.equal(call(), "");
});

test("a listener that is added or removed during an event is not called for that event", () => {
  const listeners = new Listeners();
  const called: string[] = [];
  listeners.add(() => {
    removeB();
    listeners.add(() => called.push("d"));
  });
  const removeB = listeners.add(() => called.push("b"));
  listeners.add(() => called.push("c"));
  listeners.call();
  assert.deepEqual(called, ["c"]);
});
