import assert from "node:assert/strict";
import { test } from "node:test";
import { systemRandom } from "../../host/random.ts";
import { readPushKeys } from "./keys.ts";

const older = "q0Zb3l8m1nXo5a+Jc7/Vt2yHs9dKe4wRu6iPf0gLhAE=";
const newer = "9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08";
const plain = new TextEncoder().encode("https://example.com/hook");
const keysOf = (text: string) => readPushKeys(text, systemRandom);

test("a sealed secret opens only with its key and its context, and only unchanged", () => {
  const keys = keysOf(older);
  const sealed = keys.seal(plain, "billing");
  assert.deepEqual(keys.open(sealed, "billing"), plain);
  assert.notDeepEqual(keys.seal(plain, "billing"), sealed);
  assert.ok(!Buffer.from(sealed).includes("example"));
  assert.equal(keys.open(sealed, "shipping"), undefined);
  assert.equal(keysOf(newer).open(sealed, "billing"), undefined);
  for (const at of sealed.keys()) {
    const changed = sealed.map((byte, i) => (i === at ? byte ^ 1 : byte));
    assert.deepEqual(
      [keys.open(changed, "billing"), keys.open(sealed.slice(0, at), "billing")],
      [undefined, undefined],
    );
  }
});

test("the stored format stays readable", () => {
  const sealed = Buffer.from(
    "Pvpf4DyqsnAHBwcHBwcHBwcHBwdQ6ZLgBq1dkG3OEHMMlKNgfTrYtL7Bhs+r1TJb4eo2NoGwF00DqWIn",
    "base64",
  );
  assert.deepEqual(keysOf(older).open(sealed, "billing"), plain);
});

test("the first key seals, and each key opens", () => {
  const sealed = keysOf(`${older}\n${newer}`).seal(plain, "billing");
  const rotated = keysOf(`${newer}\n${older}`);
  assert.deepEqual([rotated.open(sealed, "billing"), rotated.isCurrent(sealed)], [plain, false]);
  assert.ok(keysOf(newer).isCurrent(rotated.seal(plain, "billing")));
  assert.deepEqual(rotated.fingerprints, [...keysOf(newer).fingerprints, ...keysOf(older).fingerprints]);
});

test("line endings, blank lines, comments, quotes and repeats don't change a key", () => {
  const files = [
    `${older}\r\n`,
    `\n \n\t${older} \r`,
    `# 2026\n${older} # old`,
    `"${older}" \r\n`,
    `${older}\n${older}`,
  ];
  for (const file of files) assert.deepEqual(keysOf(file).fingerprints, keysOf(older).fingerprints, file);
});

test("a file without usable keys is rejected, and the error quotes none of it", () => {
  const cases = {
    "\n# none\n": "it has no key",
    [`${older}\nhunter2`]: "line 2 has only 7 characters, and a key needs at least 32 on one line",
    [`${older}${newer}`]: "line 1 has two keys",
    "-----BEGIN PRIVATE KEY-----": "line 1 is not a key: it has spaces, or characters that are not printable ASCII",
    [Array.from({ length: 9 }, (_, i) => `${i}${newer}`).join("\n")]: "it has 9 keys, and the limit is 8",
  };
  for (const [file, message] of Object.entries(cases)) assert.throws(() => keysOf(file), { message });
});
