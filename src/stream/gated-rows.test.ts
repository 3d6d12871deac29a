/** A setting or a control kind whose row names a feature is gated without further code. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { MemoryFolder } from "../../test/support/memory-folder.ts";
import { assertRejectsWith } from "../../test/support/rejection.ts";
import { withSettingRow } from "../../test/support/setting-rows.ts";
import { streamsOf } from "../../test/support/streams.ts";
import { controlKinds } from "../wire/control-kinds.ts";
import type { UseFeature } from "../wire/features.ts";

const gatedKind = { ...controlKinds.fence, feature: "view" };
const token = Uint8Array.of(1);

const closedGate: UseFeature = (feature, action) => Promise.reject(new Error(`${action}: no ${feature}`));

function withGatedRetention(run: () => Promise<void>): Promise<void> {
  return withSettingRow("retentionAgeS", { feature: "view" }, run);
}

test("a gated control kind is not appended while the gate is closed", async () => {
  const streams = await streamsOf(new MemoryFolder(), { useFeature: closedGate });
  const { stream } = await streams.create("a", {});
  await assert.rejects(stream.change(gatedKind, token), { message: 'Cannot fence stream "a": no view' });
  assert.deepEqual((await stream.describe()).fence, new Uint8Array(0));
});

test("the first batch of a gated kind records its feature in the catalogue", async () => {
  const folder = new MemoryFolder();
  const { stream } = await (await streamsOf(folder)).create("a", {});
  await stream.change(gatedKind, token);
  const reopened = await streamsOf(folder.reopen());
  assert.deepEqual([reopened.catalogue.facts.features, (await reopened.get("a").describe()).fence], [["view"], token]);
});

test("while the gate is closed, a gated setting gets no value, and other settings do", () =>
  withGatedRetention(async () => {
    const streams = await streamsOf(new MemoryFolder(), { useFeature: closedGate });
    await assert.rejects(streams.create("a", { retentionAgeS: 60 }), { message: 'Cannot create stream "a": no view' });
    const { stream, created } = await streams.create("a", { retentionAgeS: 0 });
    const message = 'Cannot change the settings of stream "a": no view';
    await assert.rejects(stream.update({ retentionAgeS: 60 }), { message });
    await stream.update({ segmentMaxAgeS: 60 });
    assert.deepEqual([created, stream.settings.version, stream.settings.retentionAgeS], [true, 2, 0]);
  }));

test("a node's default for a gated setting passes the gate too", () =>
  withGatedRetention(async () => {
    const streams = await streamsOf(new MemoryFolder(), { useFeature: closedGate, defaults: { retentionAgeS: 60 } });
    await assert.rejects(streams.getForAppend("a"), { message: 'Cannot create stream "a": no view' });
  }));

test("only an accepted value of a gated setting records its feature", () =>
  withGatedRetention(async () => {
    const streams = await streamsOf(new MemoryFolder());
    const { stream } = await streams.create("a", {});
    await assertRejectsWith(stream.update({ retentionAgeS: 2 ** 40 }), { reason: "invalid_field" });
    await assertRejectsWith(stream.update({ retentionAgeS: 60 }, 9), { reason: "settings_changed" });
    assert.deepEqual(streams.catalogue.facts.features, []);
    await stream.update({ retentionAgeS: 60 });
    assert.deepEqual([streams.catalogue.facts.features, stream.settings.retentionAgeS], [["view"], 60]);
  }));
