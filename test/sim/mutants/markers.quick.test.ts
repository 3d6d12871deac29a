import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { markersIn } from "./markers.ts";

/** The text of each marked statement. */
function statementsOf(source: string): Record<string, string> {
  const lines = source.split("\n");
  const markers = markersIn("a.ts", source);
  return Object.fromEntries(markers.map(({ rule, begin, end }) => [rule, lines.slice(begin, end).join("\n")]));
}

describe("a marked statement", () => {
  test("is the line below the comment", () => {
    const source = "  a();\n  // rule call-b: c needs it,\n  // and so does d\n  b();\n  c();";
    assert.deepEqual(statementsOf(source), { "call-b": "  b();" });
  });

  test("ends with the line that closes it", () => {
    const source = "// rule one\nif (a) {\n  b();\n\n  // rule two\n  c(\n    d,\n  );\n} else {\n  e();\n}\nf();";
    const one = "if (a) {\n  b();\n\n  // rule two\n  c(\n    d,\n  );\n} else {\n  e();\n}";
    assert.deepEqual(statementsOf(source), { one, two: "  c(\n    d,\n  );" });
  });

  test("includes an else without braces, and a continued expression", () => {
    const source = "// rule one\nif (a) b();\n// Or not.\nelse c();\n// rule two\nconst d = e\n  .f()\n  .g();\n\nh();";
    assert.deepEqual(statementsOf(source), {
      one: "if (a) b();\n// Or not.\nelse c();",
      two: "const d = e\n  .f()\n  .g();",
    });
  });
});

test("a marker that is misspelled, or marks nothing, is an error", () => {
  assert.throws(() => markersIn("a.ts", "// rule Keep it\na();"), /^SyntaxError: a\.ts:1: /);
  assert.throws(() => markersIn("a.ts", "{\n  // rule keep-it\n}"), /^SyntaxError: a\.ts:2: no statement follows/);
});
