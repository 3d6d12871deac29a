import assert from "node:assert/strict";
import { test } from "node:test";
import { salvagedEntry } from "../catalogue/change.ts";
import { systemHash } from "../host/hash.ts";
import { batchHeaderBytes } from "../model/batch.ts";
import { noneChosen } from "../wire/catalogue.ts";
import { checkpointPrefixBytes, decodeCheckpoint } from "../wire/checkpoint.ts";
import { lifecycle } from "../wire/features.ts";
import { quotaIn } from "../wire/quota.ts";
import { catalogueCheckpoint } from "./new-catalogue.ts";

test("a restore renews every idle lifetime, and keeps the defaults, the quotas and the features that it or its policy uses", () => {
  const lifetime = { expiresAtMicros: 0, idleTtlS: 60, renewedMicros: 5e6, hasExpired: false };
  const creation = { name: "s", startOffset: 0, checkpoint: new Uint8Array(0) };
  const streams = [{ id: 1, createdMicros: 5e6, creation, nodes: [], isDeleting: false, lifetime }].map(salvagedEntry);
  const quotas = [{ ...quotaIn(), prefix: "a/{sub}/", maxBytes: 1 }];
  const kept = {
    quotas,
    defaults: new Map([["a/", { idleTtlS: 1 }]]),
    features: ["quotas" as const, "branches" as const, lifecycle],
  };
  const facts = { ...kept, chosen: noneChosen };
  const position = { index: 9, offset: 9, term: 1, sinceMicros: 0 };
  const lost = { old: undefined, clusterId: undefined, settings: undefined, emptied: [], ends: new Map() };
  const voter = { diskId: new Uint8Array(16), generation: 0 };
  const options = { hash: systemHash, nowMicros: 9e12, clusterId: new Uint8Array(16) };
  const batch = catalogueCheckpoint({ ...position, ...lost, facts, streams }, voter, options);
  const { catalogue } = decodeCheckpoint(batch.subarray(batchHeaderBytes + checkpointPrefixBytes));
  assert.deepEqual(catalogue?.streams[0]?.lifetime, { ...lifetime, renewedMicros: 0 });
  assert.deepEqual({ quotas: catalogue.quotas, defaults: catalogue.defaults, features: catalogue.features }, kept);

  for (const operation of ["read", "view"]) {
    const text = JSON.stringify({ rules: [{ subject: "*", allow: [operation], streams: ["view"] }] });
    const plan = { ...position, ...lost, streams, facts: { ...facts, policy: { version: 1, text } } };
    const bytes = catalogueCheckpoint(plan, voter, options).subarray(batchHeaderBytes + checkpointPrefixBytes);
    assert.equal(decodeCheckpoint(bytes).catalogue?.features?.includes("view"), operation === "view");
  }
});
