import assert from "node:assert/strict";
import { test } from "node:test";
import { MemoryFolder } from "../../test/support/memory-folder.ts";
import { payloadOf, streamsOf } from "../../test/support/streams.ts";
import { LeaderRoute } from "./leader-route.ts";
import { NoResponseError, type PeerAppendStream } from "./peers.ts";
import { forwardedPipeline } from "./pipelines.ts";
import { quickLimits, routeContext, ScriptedGroup, ScriptedMembers } from "./testdata/scripted-route.ts";

test("a node without the stream abandons idempotent appends to a leader that stops responding", async () => {
  const members = new ScriptedMembers();
  const scripted = routeContext({}, ["a", "b"], quickLimits, members);
  const group = new ScriptedGroup(false);
  scripted.leaders.set(group.id, "a");
  let abandon = () => {};
  const abandoned = new Promise<never>((_, reject) => {
    abandon = () => reject(new NoResponseError("given up"));
  });
  const appendStream: PeerAppendStream = { isOpen: true, append: () => abandoned, end() {}, abandon: () => abandon() };
  const context = { ...scripted, peers: { ...scripted.peers, openAppendStream: () => appendStream } };
  const requester = { address: "" };
  const { stream: local } = await (await streamsOf(new MemoryFolder())).create("s", {});
  const label = { what: 'Cannot append to stream "s"', stream: "s" };
  const route = new LeaderRoute(context, group, requester);
  const pipeline = forwardedPipeline({ context, node: "a", local, route, label, requester });
  assert.ok(pipeline.isCurrent);
  const append = pipeline.append(payloadOf("x"), {
    producer: { id: new Uint8Array(16).fill(1), epoch: 0, sequence: 0 },
  });
  members.fallSilent("a");
  await assert.rejects(append, NoResponseError);
  assert.ok(!pipeline.isCurrent);
});
