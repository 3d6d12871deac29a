import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { MemoryFolder } from "../../test/support/memory-folder.ts";
import { assertRejectsWith } from "../../test/support/rejection.ts";
import { payloadOf, streamsOf } from "../../test/support/streams.ts";
import { NoSpaceError } from "../model/disk-errors.ts";
import { TailraceError } from "../model/errors.ts";
import { auditName, auditRetentionAgeS } from "./audit-settings.ts";

const bySystem = { bySystem: true } as const;

describe("the audit stream", () => {
  test("is created once, and doesn't count towards the limit on streams", async () => {
    const streams = await streamsOf(new MemoryFolder(), { limits: { streamsMax: 1 } });
    await streams.create("a", {});
    const [one, other] = await Promise.all([streams.audit(), streams.audit()]);
    assert.equal(one, other);
    assert.equal(await streams.audit(), one);
    assert.equal(streams.count, 1);
    assert.deepEqual(
      streams.list({ prefix: "", limit: 9 }).streams.map(({ name }) => name),
      ["a"],
    );
  });

  test("reports a full disk like any other stream", async (t) => {
    const streams = await streamsOf(new MemoryFolder());
    const { log } = await streams.audit();
    t.mock.method(log, "createLog", () => Promise.reject(new NoSpaceError("the volume is full", "ENOSPC")));
    await assert.rejects(streams.audit(), (error) => error instanceof TailraceError);
  });

  test("is reported as missing with a hint about when it is created", async () => {
    const streams = await streamsOf(new MemoryFolder());
    assert.throws(() => streams.get(auditName), { todo: /created with the first audit entry/ });
  });

  test("accepts records only from the system", async () => {
    const stream = await (await streamsOf(new MemoryFolder())).audit();
    await assertRejectsWith(stream.append(payloadOf("x")), { reason: "invalid_field" });
    await assertRejectsWith(stream.trim(0), { reason: "invalid_field" });
    await assertRejectsWith(stream.fence(new Uint8Array(1)), { reason: "invalid_field" });
    assert.equal((await stream.append(payloadOf("x"), bySystem)).startOffset, 0);
  });

  test("is retained by its settings, which can be changed", async () => {
    const folder = new MemoryFolder();
    folder.rollAfterBatches = 3;
    const stream = await (await streamsOf(folder)).audit();
    for (let entry = 0; entry < 10; entry++) await stream.append(payloadOf("x"), bySystem);
    const { appendTimeMicros } = await stream.append(payloadOf("x"), bySystem);
    await stream.retain(appendTimeMicros + (auditRetentionAgeS - 60) * 1e6);
    assert.equal(stream.logStart, 0);
    assert.ok(stream.isRetentionDue(appendTimeMicros + auditRetentionAgeS * 1e6));
    await stream.update({ retentionAgeS: 3600 });
    assert.ok(stream.isRetentionDue(appendTimeMicros + 3601e6));
    await stream.retain(appendTimeMicros + 3601e6);
    assert.equal(stream.logStart, stream.highWatermark);
  });

  test("survives a restart", async () => {
    const folder = new MemoryFolder();
    const { id } = await (await streamsOf(folder)).audit();
    const streams = await streamsOf(folder.reopen());
    assert.equal(streams.get(auditName).id, id);
    assert.equal((await streams.audit()).id, id);
    assert.equal(streams.count, 0);
  });
});
