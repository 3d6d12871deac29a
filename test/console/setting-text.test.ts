import assert from "node:assert/strict";
import { test } from "node:test";
import { formatSetting, parseSettings } from "../../src/console/streams/setting-text.ts";
import { streamSettings } from "../../src/model/stream-settings.ts";

test("sizes and durations are read as people type them", () => {
  const ages = { "90s": 90, "30 min": 1_800, "1.5h": 5_400, " 7 Days ": 604_800, "2 weeks": 1_209_600, None: 0 };
  for (const [text, retentionAgeS] of Object.entries(ages)) {
    assert.deepEqual(parseSettings({ retentionAgeS: text }), { retentionAgeS }, text);
  }
  const sizes = { "64MiB": 64 << 20, "1.5 gb": 1.5e9, "2,000,000 bytes": 2e6, "1048576": 1 << 20, "0": 0 };
  for (const [text, retentionBytes] of Object.entries(sizes)) {
    assert.deepEqual(parseSettings({ retentionBytes: text }), { retentionBytes }, text);
  }
  assert.deepEqual(parseSettings({ expiresAt: "2030-01-31T12:00Z", contentType: " " }), {
    expiresAt: Date.UTC(2030, 0, 31, 12) * 1_000,
  });
});

test("a retention that is ambiguous or out of range is rejected, because a wrong guess deletes records", () => {
  for (const retentionAgeS of ["7", "6M", "6 months", "1,5h", "0,500 days", "-1d", "1e3s", "100ms", "1h 30m"]) {
    assert.throws(
      () => parseSettings({ retentionAgeS }),
      /^Error: Retention by age: .* Give a duration/,
      retentionAgeS,
    );
  }
  for (const retentionBytes of ["5", "1,5 GB", "10 G", "9".repeat(400)]) {
    assert.throws(() => parseSettings({ retentionBytes }), /Give a size from 1 MiB to 1,024 TiB/, retentionBytes);
  }
});

test("a shown setting is read back as the same value", () => {
  for (const name of ["retentionAgeS", "retentionBytes"] as const) {
    for (const value of [1_048_577, 3_600_000, 64 << 20, 86_400 * 365, 1_500_000_000]) {
      assert.deepEqual(parseSettings({ [name]: formatSetting(streamSettings[name], value) }), { [name]: value });
    }
  }
});
