/** `deletePrefix` resolves only when no stream is left. */
import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import { parsePolicy } from "../../src/access/policy.ts";
import { connect, deletePrefix } from "../../src/client/index.ts";
import { Permissions } from "../../src/server/service/auth/permissions.ts";
import { startTestNode } from "../protocols/support/test-node.ts";

async function nodeWith(t: TestContext, names: readonly string[]) {
  const permissions = new Permissions();
  const node = await startTestNode({ permissions });
  const tailrace = connect(node.url);
  t.after(() => tailrace.close().then(() => node.close()));
  const { streams } = node;
  for (const name of names) await streams.create(name, {});
  const left = () => streams.names({ prefix: "", limit: 1_000 }).streams.map(({ name }) => name);
  const allow = (view: string, remove: string) => {
    const rules = [
      { subject: "anonymous", allow: ["view"], streams: [view] },
      { subject: "anonymous", allow: ["delete"], streams: [remove] },
    ];
    permissions.use(parsePolicy(JSON.stringify({ rules })));
  };
  return { tailrace, streams, left, allow };
}

test("deletes all pages and a stream that appears meanwhile, spares the neighbours, and can be repeated", async (t) => {
  const names = Array.from({ length: 120 }, (_, at) => `u/al/x/${at}`);
  const { tailrace, streams, left } = await nodeWith(t, [...names, "u/al", "u/al2/a"]);
  const onDeleted = ({ name }: { name: string }) => name === "u/al/x/99" && streams.create("u/al/late", {});
  assert.deepEqual(await deletePrefix(tailrace, "u/al/", { onDeleted }), { deleted: 121, forks: [] });
  assert.deepEqual(await deletePrefix(tailrace, "u/al/"), { deleted: 0, forks: [] });
  for (const prefix of ["", "*", "/", "u/al", "_*", "_audit/", "u//", "u/../", "u/a@b/", "u/*/", "u/{sub}/", undefined])
    await assert.rejects(deletePrefix(tailrace, prefix as string), TypeError);
  assert.deepEqual(left(), ["u/al", "u/al2/a"]);
  await deletePrefix(tailrace, "u/al*");
  assert.deepEqual(left(), []);
});

test("names the forks outside the prefix that the caller may view", async (t) => {
  const { tailrace, allow } = await nodeWith(t, ["u/al/a"]);
  for (const name of ["u/al/b", "u/bo/copy", "hidden"]) await tailrace.stream("u/al/a").fork(name);
  allow("u/*", "u/*");
  assert.deepEqual(await deletePrefix(tailrace, "u/al/"), { deleted: 2, forks: ["u/bo/copy"] });
});

test("deletes nothing unless the caller may view and delete the whole prefix", async (t) => {
  const { tailrace, left, allow } = await nodeWith(t, ["u/a", "u/b"]);
  allow("u/a*", "*");
  await assert.rejects(deletePrefix(tailrace, "u/"), /needs the permission "view" on all of "u\/\*"/);
  allow("*", "u/a");
  await assert.rejects(deletePrefix(tailrace, "u/"), /needs the permission "delete"/);
  assert.deepEqual(left(), ["u/a", "u/b"]);
});

test("fails if a writer keeps creating streams, or if it is aborted", async (t) => {
  const { tailrace, streams } = await nodeWith(t, ["u/a"]);
  await assert.rejects(deletePrefix(tailrace, "u/", { onDeleted: () => streams.create("u/a", {}) }), /keep appearing/);
  await assert.rejects(deletePrefix(tailrace, "u/", { signal: AbortSignal.abort() }), { kind: "aborted" });
});

test("doesn't trust the empty list of a node that has lost its leader", async (t) => {
  const { tailrace, streams } = await nodeWith(t, []);
  const abort = new AbortController();
  let lists = 0;
  streams.isStale = () => {
    if (++lists === 2) abort.abort();
    return true;
  };
  await assert.rejects(deletePrefix(tailrace, "u/", { signal: abort.signal }));
});
