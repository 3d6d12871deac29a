/** Callers who may change a stream but not view it: what they learn, and what the audit log records of them. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import type { JsonObject } from "@bufbuild/protobuf";
import { LogService } from "../../../src/wire/gen/tailrace/v1/log_pb.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { type AuditedNode, startAuditedNode } from "../support/audited-node.ts";
import { ask, askRpc, type Credential, Credentials, RpcCaller } from "../support/secured-node.ts";

const options = { timeout: 60_000 };
let node: AuditedNode;
let admin: Credential;
let writer: Credential;
before(async () => {
  const known = await Credentials.create(folder);
  admin = await known.certificate("root", { roles: ["admin"] });
  writer = await known.certificate("writer");
  const rules = [{ subject: "cert:writer", allow: ["append", "create", "configure"] as const, streams: ["*"] }];
  node = await startAuditedNode(folder, known, { roles: new Map(), rules }, []);
});
after(() => node.close());
// Hooks run in order, so the folder is removed after the node has closed.
const folder = temporaryFolder();

const send = async (caller: Credential, method: string, path: string, body = "") =>
  (await ask(node.url, { method, path: `/v1/${path}`, body }, caller)).body;

async function appendByGrpc(caller: Credential, rpc: "append" | "appendStream", request: JsonObject): Promise<string> {
  const client = new RpcCaller(node.url, "gRPC", caller);
  const { error } = await client.call(LogService.method[rpc], request);
  client.close();
  return error?.message ?? "";
}

test("errors quote a stream's settings only to callers who may view it", options, async () => {
  await send(admin, "PUT", "streams/kept", '{"retentionAgeS":4321,"contentType":"text/secret"}');
  await send(admin, "PUT", "streams/idle", '{"idleTtlS":4321}');
  await send(admin, "PUT", "streams/fixed", '{"expiresAt":"2098-01-01T00:00:00Z"}');
  await send(admin, "PUT", "defaults?prefix=new/", '{"retentionAgeS":4321}');
  await send(admin, "PUT", "defaults?prefix=past/", '{"expiresAt":"2001-01-01T00:00:00Z"}');
  const records = [{ headers: [{ name: "tailrace-due", value: btoa("2099-01-01T00:00:00Z") }] }];
  for (const caller of [admin, writer]) {
    const errors = [
      await send(caller, "PATCH", "streams/kept", '{"contentType":"text/plain"}'),
      await send(caller, "PATCH", "streams/idle", '{"idleTtlS":60}'),
      await send(caller, "PUT", "streams/past/a"),
      await send(caller, "POST", "streams/kept/records?delay=2h&split=lines", "a"),
    ];
    for (const stream of ["kept", "idle", "fixed", "new/a", "past/a"]) {
      for (const rpc of ["append", "appendStream"] as const)
        errors.push(await appendByGrpc(caller, rpc, { stream, records }));
    }
    for (const error of errors) {
      assert.match(error, /Invalid/);
      assert.equal(/ 4321|secret|2098-|2001-/.test(error), caller === admin, error);
    }
  }
});

test("a stream's size limits and content type are shown only to callers who may view it", options, async () => {
  await send(admin, "PUT", "streams/record", '{"recordMaxBytes":54321}');
  await send(admin, "PUT", "streams/batch", '{"batchMaxBytes":54321}');
  await send(admin, "PUT", "defaults?prefix=typed/", '{"contentType":"application/json; secret=1"}');
  await send(admin, "PUT", "streams/typed/a");
  const value = "x".repeat(60_000);
  for (const caller of [admin, writer]) {
    const put = (body: string) => ask(node.url, { method: "PUT", path: "/v1/stream/typed/a", type: "", body }, caller);
    const answers = [String((await put("")).headers["content-type"]), (await put("x")).body];
    for (const stream of ["record", "batch", "typed/a", "typed/new"]) {
      answers.push(await send(caller, "POST", `streams/${stream}/records`, value));
      for (const rpc of ["append", "appendStream"] as const)
        answers.push(await appendByGrpc(caller, rpc, { stream, records: [{ value: btoa(value) }] }));
    }
    for (const answer of answers) assert.equal(/\b54321\b|JSON|secret/.test(answer), caller === admin, answer);
  }
  const lines = `${"x".repeat(999)}\n`.repeat(300);
  assert.match(await send(writer, "POST", "streams/batch/records?split=lines", lines), /"nextOffset":"?300/);
});

test("a close is audited on every front, and a plain append is not", options, async () => {
  const closes: Record<string, (stream: string) => Promise<unknown>> = {
    "rest/append": (stream) => send(writer, "POST", `streams/${stream}/records?close=true`, "b"),
    "durable_streams/append": (stream) =>
      send({ ...writer, headers: { "stream-closed": "true" } }, "POST", `stream/${stream}`),
    "LogService/Append": (stream) => appendByGrpc(writer, "append", { stream, close: true }),
    "LogService/AppendStream": (stream) => appendByGrpc(writer, "appendStream", { stream, close: true }),
    "StreamService/CloseStream": (name) => askRpc(node.url, "StreamService/CloseStream", { name }, writer),
  };
  for (const [name, close] of Object.entries(closes)) {
    await send(writer, "POST", `streams/${name}/records`, "a");
    await close(name);
    const entries = node.logged().filter(({ stream }) => stream === name);
    assert.deepEqual(
      entries.map(({ subject, method, target, outcome }) => [subject, method, target, outcome]),
      [["cert:writer", name, "close", "ok"]],
    );
  }
});

test("repeated and failed closes don't flood the audit log", options, async () => {
  for (const body of ["a", "", "", "", "b", "b"]) await send(writer, "POST", "streams/often/records?close=true", body);
  const entries = node.logged().filter(({ stream }) => stream === "often");
  assert.deepEqual(
    entries.map(({ outcome }) => outcome),
    ["ok", "duplicate", "stream_closed"],
  );
});
