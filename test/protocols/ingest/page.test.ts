/**
 * Runs the examples of ingestion in docs/reference/rest.md and deploy/shippers/README.md. Only syslog-ng really runs:
 * the requests of other shippers are built from their settings.
 */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import { gzipSync } from "node:zlib";
import { parse } from "yaml";
import { TestAuthority } from "../../support/certificates.ts";
import { chapterOf, check, run, stepsIn } from "../../support/console-steps.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { read } from "../../support/doc-pages.ts";
import { ingestChapters, openChapters } from "../../support/ingest-chapters.ts";
import { hasNginx, runNginx } from "../../support/nginx.ts";
import { cliCommand, type NodeProcess, ServerProcess, startNode } from "../../support/node-process.ts";
import { unless } from "../../support/skip.ts";
import { toolPath } from "../../support/tools.ts";
import { until } from "../../support/until.ts";
import { hasCurl, linesOf, numbers, startCurl, valuesOf } from "./support/curl.ts";

const page = read("docs/reference/rest.md");
const shippers = read("deploy/shippers/README.md");
const options = { timeout: 180_000, ...unless(hasCurl, "curl with HTTP/2 is not installed") };
const folder = temporaryFolder();
const syslogNg = toolPath("syslog-ng");
const tailrace = `tailrace() { ${cliCommand.map((word) => `'${word}'`).join(" ")} "$@"; }`;

/** The code blocks other than console sessions. */
function blocksIn(text: string): string[] {
  return [...text.matchAll(/^```(\w+)\n(.*?)^```/gms)].flatMap(([, kind, block = ""]) =>
    kind === "console" ? [] : block,
  );
}

test("the pages have no block that these tests leave out", () => {
  for (const chapter of ingestChapters) assert.notDeepEqual(stepsIn(page, chapter), [], chapter);
  assert.equal([...ingestChapters.map((chapter) => chapterOf(page, chapter)), shippers].flatMap(blocksIn).length, 6);
});

describe("a node without certificates", options, () => {
  let node: NodeProcess;
  before(async () => {
    node = await startNode({ data: path.join(folder, "open") });
  }, options);
  after(() => node.end("SIGKILL"));
  const adapted = (command: string, url = node.url) => command.replaceAll("http://127.0.0.1:8400", url);

  for (const chapter of openChapters) {
    test(chapter, options, async () => {
      const env = { ...process.env, TAILRACE_SERVER: node.url };
      for (const step of stepsIn(page, chapter))
        await check(step, `${tailrace}; ${adapted(step.command)}`, env, folder);
    });
  }

  /** Runs the page's `tail -F` on a file that has `lines`, and grows by one more. */
  async function follow(url: string, stream: string, lines: readonly string[]): Promise<void> {
    const cwd = temporaryFolder();
    const log = path.join(cwd, "app.log");
    fs.writeFileSync(log, linesOf(lines));
    const [command = ""] = blocksIn(chapterOf(page, "Long and live bodies"));
    // Job control gives the pipeline a process group of its own.
    const script = `set -m; cd '${cwd}'; trap 'kill %1' TERM; ${adapted(command.trim(), url).replace("/live/", `/${stream}/`)} & wait`;
    const shell = new ServerProcess(["bash", "-c", script], { lastSignal: "SIGTERM" });
    try {
      await until(async () => (await valuesOf(node.url, stream)).length === lines.length);
      fs.appendFileSync(log, "new\n");
      await until(async () => (await valuesOf(node.url, stream)).length > lines.length);
      assert.deepEqual(await valuesOf(node.url, stream), [...lines, "new"]);
    } finally {
      await shell.end("SIGTERM");
    }
  }

  test("tail -F follows a file", options, () => follow(node.url, "live", ["old"]));

  test("Behind nginx", { ...options, ...unless(hasNginx, "nginx is not installed") }, async () => {
    const proxies = read("docs/reference/proxies.md");
    const [settings] = blocksIn(proxies.split("### Long and live bodies")[1] ?? "");
    const [locations = ""] =
      /^ {2}location .*^ {2}}$/ms.exec(blocksIn(proxies.split("## nginx")[1] ?? "")[0] ?? "") ?? [];
    const nginx = await runNginx(
      (port) =>
        `server { listen 127.0.0.1:${port}; ${settings} ${locations.replaceAll("https://tailrace", node.url)} }`,
    );
    try {
      await follow(
        nginx.url,
        "proxied",
        numbers(3).map((number) => number.repeat(500_000)),
      );
    } finally {
      await nginx.close();
    }
  });
});

describe("a node with certificates", options, () => {
  const data = temporaryFolder();
  const certs = path.join(folder, "certs");
  let start: (listen: string) => Promise<NodeProcess>;
  let node: NodeProcess;
  let env: NodeJS.ProcessEnv;

  before(async () => {
    fs.mkdirSync(certs);
    const authority = await TestAuthority.create(certs);
    const { cert, key } = await authority.server();
    authority.write("admin", await authority.make({ kind: "client", name: "admin", roles: ["admin"] }));
    const args = ["--tls-cert", cert, "--tls-key", key, "--client-ca", authority.ca];
    start = (listen) => startNode({ data, args: [...args, "--listen", listen], ca: authority.pem });
    node = await start("127.0.0.1:0");
    const admin = { TAILRACE_CERT: path.join(certs, "admin.crt"), TAILRACE_KEY: path.join(certs, "admin.key") };
    env = { ...process.env, TAILRACE_SERVER: node.url, TAILRACE_CA: authority.ca, ...admin };
  }, options);
  after(() => node.end("SIGKILL"));

  const adapted = (text: string) => text.replaceAll("https://localhost:8400", node.url);
  const token = () => fs.readFileSync(path.join(folder, "token"), "utf8").trim();

  /** The blocks of a shipper's section, with the token and the paths of the test. */
  function settingsOf(shipper: string): string[] {
    return blocksIn(chapterOf(shippers, shipper)).map((block) =>
      block.replace("TOKEN", token()).replace("/etc/tailrace", certs).replace("/var/log", folder),
    );
  }

  async function recordsOf(shipper: string): Promise<{ key?: string; time: string; value: string }[]> {
    const lines = await run(`${tailrace}; tailrace read logs/${shipper} --json`, env, folder);
    return lines.map((line) => {
      const { key, time, value } = JSON.parse(line);
      return { ...(key === undefined ? {} : { key }), time, value };
    });
  }

  async function send(url: string, ca: string, headers: Record<string, string>, body: string): Promise<number> {
    const args = Object.entries(headers).flatMap(([name, value]) => ["-H", `${name}: ${value}`]);
    const curl = startCurl(["--http1.1", "--cacert", ca, "--data-binary", "@-", ...args, adapted(url)], folder);
    return (await curl.end(headers["Content-Encoding"] === "gzip" ? gzipSync(body) : body)).status;
  }

  const basic = (user: string, password: string) => `Basic ${btoa(`${user}:${password}`)}`;
  const time = "2026-01-01T00:00:00.250Z";

  test("Tokens", options, async () => {
    for (const step of stepsIn(page, "Tokens")) await check(step, `${tailrace}; ${adapted(step.command)}`, env, folder);
  });

  test("a password gives the rights of its token, and no others", options, async () => {
    const status = (stream: string, password: string) => {
      const url = `${node.url}/v1/streams/${stream}/records?split=lines`;
      return send(url, "certs/ca.crt", { Authorization: basic("", password) }, "a");
    };
    const wrong = token().replace(/.$/, (digit) => (digit === "0" ? "1" : "0"));
    const statuses = [await status("logs/a", wrong), await status("logs/a", "secret"), await status("other", token())];
    assert.deepEqual(statuses, [401, 401, 403]);
  });

  test("a live body ends when its token is revoked", options, async () => {
    const create = "tailrace tokens create --allow append,create --streams logs/revoked 2> /dev/null";
    const [own = ""] = await run(`${tailrace}; ${create}`, env, folder);
    const url = `${node.url}/v1/streams/logs/revoked/records`;
    const curl = startCurl(["--http1.1", "--cacert", "certs/ca.crt", "-u", `:${own}`, "-T", "-", url], folder);
    await curl.write("one\n");
    await until(async () => (await run(`${tailrace}; tailrace read logs/revoked`, env, folder))[0] === "one");
    await run(`${tailrace}; tailrace tokens revoke ${own.split("_")[1]}`, env, folder);
    const { status, detail } = await curl.end("two\n");
    assert.deepEqual([status, detail?.appended?.["recordCount"]], [401, "1"]);
  });

  test("Vector", options, async () => {
    const { uri, encoding, framing, compression, auth, tls } = parse(settingsOf("Vector")[0] ?? "").sinks.tailrace;
    assert.deepEqual([encoding.codec, framing.method, auth.strategy], ["json", "newline_delimited", "bearer"]);
    const value = `{"file":"app.log","host":"web1","message":"a","source_type":"file","timestamp":"${time}"}`;
    const headers = { "Content-Encoding": compression, Authorization: `Bearer ${auth.token}` };
    const framed = { ...headers, "Content-Type": "application/x-ndjson" };
    assert.equal(await send(uri, tls.ca_file, framed, `${value}\n${value}\n`), 200);
    const unframed = { ...headers, "Content-Type": "application/json" };
    assert.equal(await send(`${uri}&split=array`, tls.ca_file, unframed, `[${value},${value}]`), 200);
    assert.deepEqual(await recordsOf("vector"), Array(4).fill({ key: "web1", time, value }));
  });

  test("Fluent Bit", options, async () => {
    const [output] = parse(settingsOf("Fluent Bit")[0] ?? "").pipeline.outputs;
    assert.deepEqual(
      [output.format, output.tls, output["tls.verify_hostname"], output.workers],
      ["json_lines", "on", "on", 1],
    );
    const value = '{"date":1767225600.25,"log":"a"}';
    const url = `https://${output.host}:${output.port}${output.uri}`;
    const headers = { "Content-Encoding": output.compress, Authorization: basic(output.http_user, output.http_passwd) };
    for (const type of ["application/x-ndjson", "application/json"]) {
      assert.equal(
        await send(url, output["tls.ca_file"], { ...headers, "Content-Type": type }, `${value}\n${value}\n`),
        200,
      );
    }
    assert.deepEqual(await recordsOf("fluent-bit"), Array(4).fill({ time, value }));
  });

  test("Filebeat", options, async () => {
    const [filebeat = "", logstash = ""] = settingsOf("Filebeat");
    const setting = (name: string) => new RegExp(`\\b${name}"? => \\[?"?([^"}]+)`).exec(logstash)?.[1]?.trim() ?? "";
    assert.deepEqual(parse(filebeat)["output.logstash"].hosts, [`localhost:${setting("port")}`]);
    assert.deepEqual([setting("http_method"), setting("format")], ["post", "json_batch"]);
    const value = `{"@timestamp":"${time}","@version":"1","host":{"name":"web1"},"message":"a","tags":["beats"]}`;
    // Logstash, then beats-output-http.
    for (const [type, end] of [["application/json", ""] as const, ["application/json; charset=UTF-8", "\n"] as const]) {
      const headers = { "Content-Type": type, Authorization: setting("Authorization") };
      assert.equal(
        await send(setting("url"), setting("ssl_certificate_authorities"), headers, `[${value},${value}]${end}`),
        200,
      );
    }
    assert.deepEqual(await recordsOf("filebeat"), Array(4).fill({ key: "web1", time, value }));
  });

  const withSyslogNg = { ...options, ...unless(syslogNg !== undefined, "syslog-ng is not installed") };
  test("syslog-ng loses no line when the node is killed", withSyslogNg, async () => {
    const lines = numbers(6_000).map((number) => `line ${number} "<é>\\`);
    const log = path.join(folder, "app.log");
    fs.writeFileSync(log, linesOf(lines.slice(0, 5_000)));
    fs.writeFileSync(
      path.join(folder, "syslog-ng.conf"),
      `@version: 3.38\n${adapted(settingsOf("syslog-ng")[0] ?? "")}`,
    );
    const files = '-f "$PWD/syslog-ng.conf" -R "$PWD/persist" -p "$PWD/pid" -c "$PWD/control"';
    const shipper = new ServerProcess(["bash", "-c", `cd '${folder}'; exec ${syslogNg} -F -e --no-caps ${files}`]);
    const credentials = ["--cacert", "certs/ca.crt", "--cert", "certs/admin.crt", "--key", "certs/admin.key"];
    const read = (query: string) =>
      `curl -s ${credentials.join(" ")} -H 'accept: text/plain' '${node.url}/v1/streams/logs/syslog-ng/records?${query}'`;
    const prints = (query: string, text: string) =>
      shipper.until(`the stream had "${text}"`, async () =>
        (await run(read(query), env, folder)).find((line) => line.includes(text)),
      );
    try {
      await prints("max_records=1", "line 1 ");
      await node.end("SIGKILL");
      fs.appendFileSync(log, linesOf(lines.slice(5_000)));
      await shipper.until(
        "it lost the connection",
        () => /error sending HTTP request/.exec(shipper.output()) ?? undefined,
      );
      node = await start(new URL(node.url).host);
      await prints("from=-1", "line 6000 ");
    } finally {
      await shipper.end("SIGKILL");
    }
    const records = await recordsOf("syslog-ng");
    const events: { message: string; host: string; time: string }[] = records.map(({ value }) => JSON.parse(value));
    assert.deepEqual([...new Set(events.map(({ message }) => message))], lines);
    assert.ok(records.length <= lines.length + 100, "at most the request that got no response is stored twice");
    assert.deepEqual(
      [records[0]?.key, records[0]?.time],
      [events[0]?.host, new Date(events[0]?.time ?? 0).toISOString()],
    );
  });
});
