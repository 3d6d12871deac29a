import assert from "node:assert/strict";
import { test } from "node:test";
import { unknownIssuers } from "./issuer-hints.ts";

test("only a subject that no accepted issuer can match causes a warning", () => {
  const settings = [
    { name: "jwt-issuers", value: "https://id.example/" },
    { name: "jwt-issuer-keys", value: "backend=a.json,service=b.json" },
  ];
  assert.deepEqual(unknownIssuers(["jwt:*", "jwt:service:app", "jwt:https://id.example/:*"], settings), []);
  for (const subject of ["jwt:bakend:*", "jwt:https://id.example:*"])
    assert.match(unknownIssuers([subject], settings).join(), /accepts https:..id.example., backend, service/);
});
