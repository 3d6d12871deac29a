import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { after, test } from "node:test";
import { shellWord } from "../../base/shell-word.ts";
import { clientFiles } from "./client-files.ts";

const folder = fs.mkdtempSync(path.join(os.tmpdir(), "tailrace-files-"));
after(() => fs.rmSync(folder, { recursive: true }));
const file = (name: string) => path.join(folder, name);

test("a node without certificates needs nothing", () => {
  assert.deepEqual(clientFiles({}), { variables: [], curlFlags: [] });
});

test("files next to the node's certificate are used, and missing ones get placeholders", () => {
  const flags = { tlsCert: file("server.crt"), clientCa: "other/ca.crt" };
  assert.deepEqual(clientFiles(flags).variables, ["TAILRACE_CERT=YOUR.crt", "TAILRACE_KEY=YOUR.key"]);
  for (const name of ["ca.crt", "client-admin.crt", "client-admin.key"]) fs.writeFileSync(file(name), "");
  const [ca, cert, key] = ["ca.crt", "client-admin.crt", "client-admin.key"].map(file).map(shellWord);
  assert.deepEqual(clientFiles(flags), {
    variables: [`TAILRACE_CA=${ca}`, `TAILRACE_CERT=${cert}`, `TAILRACE_KEY=${key}`],
    curlFlags: ["--cacert", ca, "--cert", cert, "--key", key],
  });
});

test("a node that accepts only tokens is called with a token", () => {
  assert.deepEqual(clientFiles({ jwtKeys: "keys.json" }).variables, ["TAILRACE_TOKEN_FILE=YOUR-TOKEN"]);
});
