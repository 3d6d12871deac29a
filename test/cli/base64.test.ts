/**
 * On Node, the installed command polyfills `toBase64`, which protobuf-es uses to encode bytes in JSON. Without it,
 * encoding takes a hundred times as long.
 */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { test } from "node:test";
import { fileURLToPath } from "node:url";

test("on Node, the installed command encodes base64 natively", () => {
  const command = fileURLToPath(new URL("../../bin/tailrace.cjs", import.meta.url));
  const script = `
    require(${JSON.stringify(command)});
    const bytes = new Uint8Array([0, 251, 255, 254, 1]).subarray(1);
    const ways = [undefined, { omitPadding: true }, { alphabet: "base64url" }, { alphabet: "base64url", omitPadding: true }];
    console.log(JSON.stringify(ways.map((way) => bytes.toBase64(way))));
    process.exit(0);`;
  const encoded = execFileSync("node", ["-e", script], { encoding: "utf8" });
  assert.deepEqual(JSON.parse(encoded), ["+//+AQ==", "+//+AQ", "-__-AQ==", "-__-AQ"]);
});
