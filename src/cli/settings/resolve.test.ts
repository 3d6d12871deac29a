import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { after, describe, test } from "node:test";
import { defaultLimits } from "../../model/limits.ts";
import { CommandError } from "../common/exit.ts";
import type { Value } from "./kinds.ts";
import { resolveSettings, type SettingsInput } from "./resolve.ts";
import { type Setting, settings } from "./schema.ts";
import { formatValue, parseValue, publicValue } from "./values.ts";

const folder = fs.mkdtempSync(path.join(os.tmpdir(), "tailrace-settings-"));
after(() => fs.rmSync(folder, { recursive: true }));
const file = path.join(folder, "node.yaml");

function inputWith(content: string | Uint8Array): SettingsInput {
  fs.writeFileSync(file, content);
  return { flags: {}, environment: {}, file: { path: file, namedBy: "--config" } };
}

/** The values that come from the file. */
async function read(content: string | Uint8Array): Promise<Record<string, Value | undefined>> {
  const { values, sources } = await resolveSettings(inputWith(content));
  const given = settings.filter(({ key }) => sources[key].kind === "file");
  return Object.fromEntries(given.map(({ key }) => [key, values[key]]));
}

test("the default limits are those of createNode", async () => {
  const { values } = await resolveSettings({ flags: {}, environment: {} });
  assert.deepEqual({ ...values, ...defaultLimits }, values);
});

describe("every file format yields the same settings", () => {
  const plain = "log-level: debug\nseeds: [a, b]\nstreams-max: 5000\njwt-roles-claim: rôles\n";
  const meaning = { logLevel: "debug", seeds: ["a", "b"], streamsMax: 5000, jwtRolesClaim: "rôles" };
  const json = { "log-level": "debug", seeds: ["a", "b"], streams_max: 5000, "jwt-roles-claim": "rôles" };
  const forms = {
    plain,
    "with a byte-order mark": `\ufeff${plain}`,
    "with CRLF": plain.replaceAll("\n", "\r\n"),
    "with CR": plain.replaceAll("\n", "\r"),
    "in UTF-16LE": Buffer.from(`\ufeff${plain}`, "utf16le"),
    "in UTF-16LE without a byte-order mark": Buffer.from(plain, "utf16le"),
    "in UTF-16BE": Buffer.from(`\ufeff${plain}`, "utf16le").swap16(),
    "with a comment in Latin-1": Buffer.concat([Buffer.from("# é\n", "latin1"), Buffer.from(plain)]),
    "with tabs around values": plain.replaceAll(": ", ":\t").replaceAll("\n", "\t\n"),
    "with underscores": plain.replaceAll("-", "_"),
    "with YAML document markers": `---\n${plain}...\n`,
    "with commas": plain.replace("[a, b]", "a, b"),
    "with a block list": plain.replace(" [a, b]", "\n  - a # first\n  - 'b'"),
    "with a number in quotes": plain.replace("5000", '"5000"'),
    "with a number in exponent form, as Helm writes it": plain.replace("5000", "5e+03"),
    "with a decimal point": plain.replace("5000", "5000.0"),
    "with an enum value in capitals": plain.replace("debug", "DEBUG"),
    "with grouped digits": plain.replace("5000", "5_000"),
    "with empty values": `${plain}region:\ndata: ""\nnode-id: null\nrole: ~\ntrusted-proxies: []\n`,
    "as JSON": JSON.stringify(json),
    "as JSON with tabs": JSON.stringify(json, undefined, "\t"),
  };
  for (const [form, content] of Object.entries(forms)) {
    test(form, async () => assert.deepEqual(await read(content), meaning));
  }
});

describe("values in a file", () => {
  const cases: [string, object][] = [
    ["", {}],
    ["# nothing yet\n", {}],
    ["---\n", {}],
    ["{}", {}],
    ["node-id: 007\nregion: no", { nodeId: "007", region: "no" }],
    ["create-on-append: false\ninsecure-no-tls: Yes", { createOnAppend: false, insecureNoTls: true }],
    ["record-max-bytes: 2048\nstored-max-bytes: 1 GiB", { recordMaxBytes: 2048, storedMaxBytes: 2 ** 30 }],
    ["client-calls-max: none\nretention-age: 0", { retentionAge: 0, clientCallsMax: 0 }],
    ["cors-origins: []", { corsOrigins: [] }],
    ["jwt-audiences: ['a,b', c]", { jwtAudiences: ["a,b", "c"] }],
    ["region: &here fra\nnode-id: *here", { nodeId: "fra", region: "fra" }],
    ["data: d\ntls-key: /k", { data: path.join(folder, "d"), tlsKey: "/k" }],
    ["jwt-keys: keys.json", { jwtKeys: path.join(folder, "keys.json") }],
    ["jwt-keys: https://id.example/keys", { jwtKeys: "https://id.example/keys" }],
  ];
  for (const [content, values] of cases) {
    test(JSON.stringify(content), async () => assert.deepEqual(await read(content), values));
  }
});

describe("a mistake in a file is reported with its line and column", () => {
  const cases: [string | Buffer, string][] = [
    ["data: d\nlog-levle: debug", "2:1: there is no setting 'log-levle'. Did you mean log-level?"],
    ["logLevel: debug", "1:1: there is no setting 'logLevel'. Did you mean log-level?"],
    ["TAILRACE_DATA: d", "1:1: there is no setting 'TAILRACE_DATA'. Did you mean data?"],
    ["data-dir: d", "1:1: there is no setting 'data-dir'. Did you mean data?"],
    ["retention_age_s: 60", "1:1: there is no setting 'retention_age_s'. Did you mean retention-age?"],
    ["colour:", `1:1: there is no setting 'colour'. "tailrace config show" lists all settings.`],
    ["tls:\n  cert: a", "1:1: there is no setting 'tls'. The file has no sections"],
    ["streams-max: 1\n\nstreams_max: 2", "3:1: streams-max is already set in line 1."],
    ['{"data": "a", "data": "b"}', "1:15: data is already set in line 1."],
    ["\ufeff# a\r\nstreams-max:  many", "2:15: streams-max can't be 'many'. Give a whole number, 1 or more."],
    ["streams-max: 2000001", "1:14: streams-max can't be '2000001'. Give 1 to 2000000."],
    ["retention-bytes: 5", "1:18: retention-bytes can't be '5'. Give 1MiB to 1024TiB, or none."],
    ["read-max-bytes: 99999999999999999999", "1:17: read-max-bytes can't be '99999999999999999999'. Give 1 to"],
    ["shutdown-grace: 25", "1:17: shutdown-grace can't be '25'. Give a time such as 90s"],
    ["create-on-append: maybe", "1:19: create-on-append can't be 'maybe'. Give on or off."],
    ["seeds:\n  - a\n  - b:0", "3:5: seeds can't be 'b:0'."],
    ["data: [a, b]", "1:7: data takes one value."],
    ["seeds: {a: 1}", "1:8: seeds takes a list of values."],
    ["data: ~/log", "1:7: data can't be '~/log'. Give the whole path"],
    ["data: $HOME/log", "1:7: data can't be '$HOME/log'. Give the whole path"],
    [Buffer.from("data: é", "latin1"), "1:7: data is not valid UTF-8."],
    ["seeds:\n\t- a", "2:1: YAML allows no tabs"],
    ["cors-origins: *", "1:15: this is not valid YAML."],
    ["data: a\n---\ndata: b", "2:1: a second document begins here."],
    ["TAILRACE_DATA=/data", '1:1: expected a line "name: value"'],
  ];
  for (const [content, expected] of cases) {
    test(JSON.stringify(String(content)), async () => {
      const error = await read(content).catch((thrown: unknown) => thrown);
      assert.ok(error instanceof CommandError);
      assert.equal(error.message.slice(0, `${file}:${expected}`.length), `${file}:${expected}`);
    });
  }
});

test("an invalid value that a flag overrides is an error in the file, but only a warning in a variable", async () => {
  const flags = { logLevel: "warn" };
  await assert.rejects(resolveSettings({ ...inputWith("log-level: loud"), flags }), /:1:12: log-level can't be 'loud'/);
  const { values, warnings } = await resolveSettings({ flags, environment: { TAILRACE_LOG_LEVEL: "loud" } });
  assert.equal(values.logLevel, "warn");
  assert.match(warnings.join(), /^--log-level overrides an invalid value: the variable TAILRACE_LOG_LEVEL/);
});

test("resolving again reads the file again", async () => {
  const input = inputWith("log-level: warn");
  assert.equal((await resolveSettings(input)).values.logLevel, "warn");
  fs.writeFileSync(file, "log-level: debug");
  assert.equal((await resolveSettings(input)).values.logLevel, "debug");
});

test("a secret is neither printed nor quoted in an error", () => {
  const secret: Setting = {
    key: "data",
    name: "s",
    variable: "S",
    group: "node",
    kind: "name",
    help: "",
    isSecret: true,
  };
  assert.deepEqual([formatValue(secret, "hunter2"), publicValue(secret, "hunter2")], ["***", "***"]);
  assert.throws(
    () => parseValue(secret, { text: "hunter2!", source: { kind: "variable" } }),
    /the variable S can't be '\*\*\*'/,
  );
});
