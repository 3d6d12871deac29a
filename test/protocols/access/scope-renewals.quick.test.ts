/** The open calls of a user whose tokens differ in their scopes and claims. */
import assert from "node:assert/strict";
import { after, afterEach, before, beforeEach, test } from "node:test";
import type { DescMethod, JsonObject } from "@bufbuild/protobuf";
import type { JWTPayload } from "jose";
import type { Rule } from "../../../src/access/rule.ts";
import { LogService } from "../../../src/wire/gen/tailrace/v1/log_pb.ts";
import { StreamService } from "../../../src/wire/gen/tailrace/v1/stream_pb.ts";
import { temporaryFolder } from "../../support/data-folder.ts";
import { ManualClock } from "../../support/manual-clock.ts";
import { payloadOf } from "../../support/streams.ts";
import { until } from "../../support/until.ts";
import { OpenCall } from "../support/open-call.ts";
import { askRpc, Credentials, issuer, RpcCaller, type SecuredNode, startSecuredNode } from "../support/secured-node.ts";

const folder = temporaryFolder();
const clock = new ManualClock(Date.now() * 1_000);
const callers: RpcCaller[] = [];
let known: Credentials;
let node: SecuredNode;
let user = 0;

before(async () => {
  known = await Credentials.create(folder);
  const rules: Rule[] = [
    { subject: `jwt:${issuer}:*`, allow: ["view", "append"], streams: ["chats/*", "orgs/{claim.org}/*"] },
    { subject: "role:staff", allow: ["view"], streams: ["staff/*"] },
  ];
  node = await startSecuredNode(known, { roles: new Map(), rules }, { clock });
  for (const name of ["chats/a", "chats/b", "orgs/a/1", "orgs/b/1", "staff/1"]) await node.streams.getForAppend(name);
});
after(() => node.close());
beforeEach(() => void user++);
afterEach(() => {
  for (const caller of callers.splice(0)) caller.close();
});

const viewing = (...streams: string[]) => ({ tailrace_scope: [{ allow: ["view"], streams }] });
const tokenFor = (minutes: number, claims: JWTPayload) =>
  known.token(`u${user}`, { exp: Math.floor(clock.nowMicros() / 1e6) + 60 * minutes, ...claims });
const passMinute = () => clock.pass(60_000);

async function show(minutes: number, claims: JWTPayload): Promise<void> {
  assert.equal((await askRpc(node.url, "AccessService/GetCaller", {}, await tokenFor(minutes, claims))).status, 200);
}

/** Opens a call with a token that lasts a minute. */
async function open(claims: JWTPayload, method: DescMethod, request: JsonObject): Promise<OpenCall> {
  const caller = new RpcCaller(node.url, "gRPC", await tokenFor(1, claims));
  callers.push(caller);
  return await OpenCall.start(caller, method, request);
}

const tail = (claims: JWTPayload, ...names: string[]) =>
  open(claims, LogService.method.tail, { streams: names.map((stream) => ({ stream })) });
const watch = (claims: JWTPayload, prefix = "") => open(claims, StreamService.method.watch, { prefix });
const has = (call: OpenCall, text: string) => JSON.stringify(call.answers).includes(text);

async function assertGets(call: OpenCall, text: string): Promise<void> {
  await until(() => call.isOver || has(call, text));
  assert.equal(call.isOver, false);
}

async function assertFollows(call: OpenCall, stream: string): Promise<void> {
  const value = `${user} ${clock.nowMicros()}`;
  await node.streams.get(stream).append(payloadOf(value));
  await assertGets(call, btoa(value));
}

async function assertExpires(call: OpenCall): Promise<void> {
  await until(() => call.isOver);
  assert.equal((await call.ended).error?.code, "unauthenticated");
}

for (const { what, mine, other, stream } of [
  { what: "scope", mine: viewing("chats/a"), other: viewing("chats/b"), stream: "chats/a" },
  { what: "claim", mine: { org: "a" }, other: { org: "b" }, stream: "orgs/a/1" },
]) {
  test(`a tab with another ${what} neither ends a read nor prolongs it`, async () => {
    const call = await tail(mine, stream);
    await show(9, other);
    await show(2, mine);
    await show(10, other);
    await passMinute();
    await assertFollows(call, stream);
    await passMinute();
    await assertExpires(call);
  });
}

test("a new scope renews a read if it covers all its streams", async () => {
  const [one, both] = [await tail(viewing("chats/*"), "chats/a"), await tail(viewing("chats/*"), "chats/a", "chats/b")];
  for (const next of ["chats/c", "chats/d"]) {
    await show(2, viewing("chats/a", next));
    await passMinute();
    await assertFollows(one, "chats/a");
  }
  await assertExpires(both);
});

test("a token whose scope was forgotten renews no call that had one", async () => {
  const call = await tail(viewing("chats/a"), "chats/a");
  await show(2, {});
  await passMinute();
  await assertExpires(call);
});

test("a wider token neither widens nor ends a watch, and lets it expire", async () => {
  const call = await watch(viewing("chats/a*", "orgs/*", "staff/*"));
  await show(2, viewing("chats/a*", "orgs/*", "staff/*"));
  await show(9, { ...viewing("*"), org: "b", roles: ["staff"] });
  await passMinute();
  for (const name of ["chats/b2", "orgs/b/2", "staff/2", "chats/a2"]) await node.streams.getForAppend(name);
  await assertGets(call, "chats/a2");
  assert.doesNotMatch(JSON.stringify(call.answers), /chats\/b|orgs|staff/);
  await passMinute();
  await assertExpires(call);
});

test("a tab that may only contribute doesn't take the right to close from a streaming append", async () => {
  const stream = "chats/closing";
  const scope = (operation: string, pattern: string) => ({
    tailrace_scope: [{ allow: [operation], streams: [pattern] }],
  });
  await node.streams.getForAppend(stream);
  const call = await open(scope("append", stream), LogService.method.appendStream, { stream, records: [{}] });
  await show(9, scope("contribute", stream));
  await show(2, scope("append", "chats/*"));
  await passMinute();
  call.send({ stream, records: [{}], close: true });
  await until(() => call.isOver || call.answers.length === 2);
  assert.equal(node.streams.get(stream).closed, true);
});
