import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { type GossipSettings, gossipSettings, presets } from "./settings.ts";
import { createGossip } from "./state.ts";
import { step } from "./step.ts";

describe("gossip settings", () => {
  test("default to the preset", () => {
    assert.deepEqual(gossipSettings("lan"), presets.lan);
    assert.deepEqual(gossipSettings("wan", { gossipFanout: 9 }), { ...presets.wan, gossipFanout: 9 });
  });

  const invalid: readonly Partial<GossipSettings>[] = [
    { probeTimeoutMs: 1_000 },
    { probeTimeoutMs: 0 },
    { packetMaxBytes: 1_000 },
    { pageMaxBytes: 1_000 },
    { tagsMaxBytes: 600 },
    { suspicionMaxMult: 0.5 },
  ];
  for (const changes of invalid) {
    test(`reject ${JSON.stringify(changes)}`, () => assert.throws(() => gossipSettings("lan", changes), RangeError));
  }

  test("oversized tags are rejected with the name of the limit, at creation and on a change", () => {
    const tags = { apiAddress: "a", region: "r", role: "voter", version: "1" };
    const settings = gossipSettings("lan");
    const options = { settings, cluster: "c", id: "a", peerAddress: "a", tags, random: () => 0.5, nowMs: 0 };
    assert.throws(() => createGossip({ ...options, id: "x".repeat(513) }), /tagsMaxBytes is 512/);
    const g = createGossip(options);
    const before = g.self;
    const region = "ä".repeat(250);
    const change = { kind: "change", nowMs: 1, peerAddress: "a", tags: { ...tags, region } } as const;
    assert.throws(() => step(g, change), /tagsMaxBytes is 512/);
    assert.equal(g.self, before);
  });
});
