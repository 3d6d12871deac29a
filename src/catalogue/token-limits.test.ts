import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { fromBinary } from "@bufbuild/protobuf";
import { MemoryFolder } from "../../test/support/memory-folder.ts";
import { assertRejectsWith } from "../../test/support/rejection.ts";
import { streamsOf } from "../../test/support/streams.ts";
import { BatchKind } from "../model/batch.ts";
import type { LocalStreams } from "../stream/local-streams.ts";
import type { StoredToken } from "../wire/catalogue.ts";
import { checkpointPrefixBytes } from "../wire/checkpoint.ts";
import { CheckpointSchema } from "../wire/gen/tailrace/storage/v1/storage_pb.ts";
import { tokenLimits } from "./token-limits.ts";

function tokenOf(id: string, given: Partial<StoredToken> = {}): StoredToken {
  return {
    id,
    secretHash: new Uint8Array(32).fill(7),
    operations: ["read"],
    streams: ["orders/*"],
    creator: { name: "cert:billing", roles: ["writer"], isAdministrator: false, serialNumber: "0a1b" },
    createdMicros: 1_000_000,
    expiresMicros: 9e12,
    ...given,
  };
}

function idsOf({ catalogue }: LocalStreams): readonly string[] | undefined {
  const { tokens } = catalogue.facts;
  return tokens && [...tokens.keys()];
}

describe("access tokens of the catalogue", () => {
  test("survive a restart, until they are revoked", async () => {
    const folder = new MemoryFolder();
    const streams = await streamsOf(folder);
    assert.equal(streams.catalogue.facts.tokens, undefined);
    const [first, second] = [tokenOf("1"), tokenOf("2", { creator: { name: "a", roles: [], isAdministrator: true } })];
    await streams.meta.append({ kind: "tokenCreated", token: first });
    await streams.meta.append({ kind: "tokenCreated", token: second });
    const again = await streamsOf(folder.reopen());
    assert.deepEqual([...(again.catalogue.facts.tokens?.values() ?? [])], [first, second]);
    await again.meta.append({ kind: "tokenRevoked", id: "1" });
    assert.deepEqual(idsOf(again), ["2"]);
    await assertRejectsWith(again.meta.append({ kind: "tokenRevoked", id: "1" }), {
      reason: "invalid_field",
      facts: { field: "id" },
    });
  });

  test("of certificates without a name count for each certificate's own share", async () => {
    const { meta } = await streamsOf(new MemoryFolder(), { limits: { clientShareMaxPercent: 1 } });
    const streams = Array.from({ length: 12 }, (_, at) => `${at}`.padEnd(200, "x"));
    const create = (id: string, serialNumber: string) =>
      meta.append({
        kind: "tokenCreated",
        token: tokenOf(id, { streams, creator: { name: "cert:", roles: [], isAdministrator: false, serialNumber } }),
      });
    await create("1", "0a");
    await assertRejectsWith(create("2", "0a"), { reason: "limit" });
    await create("3", "0b");
  });

  test("are removed by the first creation after they expire", async () => {
    const folder = new MemoryFolder();
    const streams = await streamsOf(folder);
    await streams.meta.append({ kind: "tokenCreated", token: tokenOf("short", { expiresMicros: 3_000_000 }) });
    await streams.meta.append({ kind: "tokenCreated", token: tokenOf("long", { expiresMicros: 5_000_000 }) });
    await streams.meta.append({ kind: "tokenCreated", token: tokenOf("next", { createdMicros: 3_000_000 }) });
    assert.deepEqual(idsOf(streams), ["long", "next"]);
    assert.deepEqual(idsOf(await streamsOf(folder.reopen())), ["long", "next"]);
  });

  test("don't expire early after a clock was far ahead, although append times stay ahead", async () => {
    const folder = new MemoryFolder();
    const streams = await streamsOf(folder);
    await streams.meta.append({ kind: "tokenCreated", token: tokenOf("before", { expiresMicros: 5_000_000 }) });
    folder.nowMicros = 9_000_000;
    await streams.create("a", {});
    folder.nowMicros = 2_000_000;
    await streams.meta.append({ kind: "tokenCreated", token: tokenOf("after", { expiresMicros: 5_000_000 }) });
    await streams.create("b", {});
    assert.deepEqual(idsOf(streams), ["before", "after"]);
  });

  test("make the catalogue unreadable for versions that don't know them, even when none is left", async () => {
    const folder = new MemoryFolder();
    folder.rollAfterBatches = 1;
    const streams = await streamsOf(folder);
    await streams.meta.append({ kind: "tokenCreated", token: tokenOf("1") });
    await streams.meta.append({ kind: "tokenRevoked", id: "1" });
    await streams.create("a", {});
    const checkpoints = (folder.log(0)?.batches ?? [])
      .filter(({ kind }) => kind === BatchKind.checkpoint)
      .map(({ payload }) => fromBinary(CheckpointSchema, payload.subarray(checkpointPrefixBytes)));
    const { catalogue, extendedCatalogue } = checkpoints.at(-1) ?? {};
    assert.equal(catalogue, undefined);
    assert.deepEqual([extendedCatalogue?.needs, extendedCatalogue?.tokens], [["tokens"], []]);
    assert.deepEqual(idsOf(await streamsOf(folder.reopen())), []);
  });

  test("are limited in size, for each creator and together; expired ones don't count", async () => {
    const streams = await streamsOf(new MemoryFolder(), { limits: { clientShareMaxPercent: 100 } });
    const rejected = async (token: StoredToken, name: string) => {
      await assertRejectsWith(streams.meta.append({ kind: "tokenCreated", token: token }), {
        reason: "limit",
        message: new RegExp(name),
      });
    };
    const long = (length: number) => [`${"x".repeat(length)}*`];
    await rejected(tokenOf("0", { streams: long(tokenLimits.token_max_bytes) }), "token_max_bytes");
    // Identity providers name groups by long ids. The creator can't choose how many.
    const roles = Array.from({ length: 256 }, (_, at) => String(at).padStart(36, "0"));
    const creator = { name: "jwt:issuer:many-groups", roles, isAdministrator: false };
    await streams.meta.append({
      kind: "tokenCreated",
      token: tokenOf("of many roles", { creator, expiresMicros: 9_000_000 }),
    });
    const { tokens_of_creator_max: most } = tokenLimits;
    const ids = Array.from({ length: most }, (_, at) => String(at));
    // Created concurrently, so that uncommitted tokens must count too.
    const creations = [...ids, "more"].map((id) =>
      streams.meta.append({ kind: "tokenCreated", token: tokenOf(id, { expiresMicros: 9_000_000 }) }),
    );
    const outcomes = await Promise.allSettled(creations);
    assert.equal(outcomes.filter(({ status }) => status === "fulfilled").length, most);
    await rejected(tokenOf("more"), "tokens_of_creator_max");
    const createdMicros = 9_000_000;
    const large = Array.from({ length: Math.floor(tokenLimits.tokens_max_bytes / 4_000) }, (_, at) => {
      return tokenOf(`large ${at}`, { createdMicros, streams: long(3_900) });
    });
    for (const token of large) await streams.meta.append({ kind: "tokenCreated", token: token });
    await rejected(tokenOf("last", { createdMicros, streams: long(3_900) }), "tokens_max_bytes");
  });
});
