/** The settings of a node from flags, variables and a file, as `serve`, `doctor` and `config show` resolve them. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { describe, test } from "node:test";
import { cliCommand, ServerProcess } from "../support/node-process.ts";
import { temporaryFolder } from "./support.ts";

const timeout = 120_000;
const folder = temporaryFolder();
const environment = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith("TAILRACE_")));

function write(name: string, text: string): string {
  const file = path.join(folder, name);
  fs.mkdirSync(path.dirname(file), { recursive: true });
  fs.writeFileSync(file, text);
  return file;
}

function tailrace(args: readonly string[], variables: Record<string, string> = {}) {
  const [command, ...first] = cliCommand;
  const env = { ...environment, ...variables };
  const { status, stdout, stderr } = spawnSync(command, [...first, ...args], {
    cwd: folder,
    env,
    encoding: "utf8",
    timeout,
  });
  return { status, stdout, stderr };
}

const kubernetes = {
  TAILRACE_PORT: "tcp://10.0.0.7:8400",
  TAILRACE_PORT_8400_TCP_ADDR: "10.0.0.7",
  TAILRACE_SERVICE_HOST: "10.0.0.7",
  TAILRACE_SERVICE_PORT: "8400",
  TAILRACE_PEERS_SERVICE_PORT_PEER: "8401",
};

test("flags override variables, which override the file, which overrides the defaults", { timeout }, async () => {
  const file = write(
    "etc/node.yaml",
    "data: state\nlisten: 127.0.0.1:0\njournal-file-bytes: 4MiB\nsegment-max-bytes: 2MiB\nretention-age: 1h\nretention_bytes: 3MiB\n",
  );
  const variables = {
    ...kubernetes,
    TAILRACE_CONFIG: file,
    TAILRACE_SEGMENT_MAX_BYTES: "5MiB",
    TAILRACE_RETENTION_AGE: "2h",
    TAILRACE_RETENTION_BYTES: "",
    TAILRACE_LOG_LEVLE: "debug",
  };
  const node = new ServerProcess([...cliCommand, "serve", "--segment-max-bytes", "7MiB"], {
    env: { ...environment, ...variables },
  });
  const url = await node.until("it was ready", () => /Ready at (http:[^"]+)/.exec(node.output())?.[1]);
  await (await fetch(`${url}/v1/streams/a/records`, { method: "POST", body: "first" })).arrayBuffer();
  const answer = await (await fetch(`${url}/v1/streams/a/settings`)).json();
  assert.equal(await node.end("SIGTERM"), 0);
  const { segmentMaxBytes, retentionAgeS, retentionBytes, segmentMaxAgeS } = answer.settings ?? answer;
  assert.deepEqual([segmentMaxBytes, retentionAgeS, retentionBytes, segmentMaxAgeS].map(Number), [
    7 << 20,
    7_200,
    3 << 20,
    604_800,
  ]);
  assert.ok(fs.existsSync(path.join(folder, "etc", "state")), "a relative path starts at the file's folder");
  assert.deepEqual(node.output().match(/The variable [^"]+/g), [
    "The variable TAILRACE_LOG_LEVLE has no effect. Did you mean TAILRACE_LOG_LEVEL?",
  ]);
});

describe("config show", () => {
  test("prints what docs/reference/settings.md shows", { timeout }, () => {
    const page = fs.readFileSync(new URL("../../docs/reference/settings.md", import.meta.url), "utf8");
    write("tailrace.yaml", /```yaml\n(.*?)```/s.exec(page)?.[1] ?? "");
    const [, name = "", value = "", args = "", shown = ""] =
      /```console\n\$ (\w+)=(\S+) tailrace (.*?)\n(.*?)\n```/s.exec(page) ?? [];
    const { status, stdout, stderr } = tailrace(args.split(" "), { [name]: value });
    assert.deepEqual({ status, stderr }, { status: 0, stderr: "" });
    const expected = shown.split("\n").filter((line) => line !== "…");
    assert.deepEqual(
      stdout.split("\n").filter((line) => expected.includes(line)),
      expected,
    );
  });

  test("--json has each value with its source, and the warnings", { timeout }, () => {
    write("a.json", '{"insecure-no-tls": true,\n "record_max_bytes": "2KiB"}');
    const variables = { TAILRACE_CONFIG: "other.yaml", TAILRACE_INSECURE_NO_TLS: "false", TAILRACE_PORT: "9000" };
    const args = ["config", "show", "--json", "--config", "a.json", "--insecure-no-authentication"];
    const { settings, warnings } = JSON.parse(tailrace(args, variables).stdout);
    const names = ["insecure-no-authentication", "insecure-no-tls", "record-max-bytes", "shutdown-grace", "seeds"];
    assert.deepEqual(
      names.map((name) => settings[name]),
      [
        { value: true, source: "flag", place: "--insecure-no-authentication" },
        { value: false, source: "variable", place: "TAILRACE_INSECURE_NO_TLS" },
        { value: 2048, source: "file", place: "a.json:2:2" },
        { value: 25, source: "default" },
        { value: null, source: "default" },
      ],
    );
    assert.deepEqual(warnings, ["The variable TAILRACE_PORT has no effect. Did you mean TAILRACE_LISTEN?"]);
  });

  test("prints no secret", { timeout }, () => {
    const variables = {
      TAILRACE_JWT_KEYS: "https://me:hunter2@id.example/keys?key=hunter2",
      TAILRACE_TOKEN: "hunter2",
    };
    for (const format of [[], ["--json"]]) {
      const { stdout, stderr } = tailrace(["config", "show", ...format], variables);
      assert.ok(stdout.includes("https://***@id.example/keys?***"), stdout);
      assert.doesNotMatch(stdout + stderr, /hunter2/);
    }
  });
});

describe("a mistake is an error that names its source", () => {
  const cases = [
    {
      command: "serve",
      file: "# limits\nrecord_max_byts: 1MiB\n",
      says: "bad.yaml:2:1: there is no setting 'record_max_byts'. Did you mean record-max-bytes?",
    },
    {
      command: "doctor",
      file: "listen: 8400\n",
      says: "bad.yaml:1:9: listen can't be '8400'. Give HOST:PORT, such as 127.0.0.1:8400.",
    },
    {
      command: "serve",
      variables: { TAILRACE_STREAMS_MAX: "2000001" },
      status: 1,
      says: "the variable TAILRACE_STREAMS_MAX can't be '2000001'. Give 1 to 2000000.",
    },
    {
      command: "serve --shutdown-grace soon",
      says: "option '--shutdown-grace <time>' argument 'soon' is invalid. Give a time such as 90s, 12h or 7d. Add --help for usage.",
    },
    {
      command: "serve",
      file: "region: fra\n",
      says: "--region is only for a node of a cluster: add --peer-listen HOST:PORT. region is set by bad.yaml:1:1.",
    },
    {
      command: "config show",
      variables: { TAILRACE_TLS_CERT: "a.crt" },
      says: "--tls-cert and --tls-key belong together: give both. tls-cert is set by TAILRACE_TLS_CERT.",
    },
    {
      command: "serve",
      variables: { TAILRACE_CONFIG: "missing.yaml" },
      says: "cannot read the settings in missing.yaml (TAILRACE_CONFIG): there is no such file. Check the path.",
    },
  ];
  for (const { command, file = "", variables, status = 2, says } of cases) {
    test(`${command}: ${says}`, { timeout }, () => {
      write("bad.yaml", file);
      const ended = tailrace(command.split(" "), { TAILRACE_CONFIG: "bad.yaml", ...variables });
      assert.deepEqual([ended.status, ended.stderr], [status, `tailrace: ${says}\n`]);
      assert.ok(!fs.existsSync(path.join(folder, "data")));
    });
  }
});
