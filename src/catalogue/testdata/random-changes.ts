/** Random changes of the catalogue. Ids, names and versions come from small sets, so many changes are invalid. */
import fc from "../../../test/support/properties.ts";
import { creationOf } from "../../replica/checkpoints.ts";
import { emptyState } from "../../replica/types.ts";
import { builtInSettings } from "../../stream/settings.ts";
import type { Catalogue } from "../catalogue.ts";
import type { MetaChange } from "../change.ts";

export function creation(
  name: string,
  nodes: readonly string[],
  given = { disk: 1, factor: 0, start: 0, expiresAt: 0 },
) {
  const voters = nodes.map((nodeId) => ({ nodeId, diskId: new Uint8Array(16).fill(given.disk), generation: 0 }));
  const settings = { ...builtInSettings, version: 1, replicationFactor: given.factor, expiresAt: given.expiresAt };
  return creationOf({ name, settings, ...emptyState, logStart: given.start }, given.start, voters);
}

/** All that a catalogue shows. */
export function summaryOf(catalogue: Catalogue) {
  const { loads, sets, deleting, marks } = catalogue.placement;
  const streams = [...catalogue.streams()];
  const ancestors = streams.flatMap(({ fork }) => fork?.ancestors ?? []);
  return {
    streams,
    names: [...catalogue.byName("")].map(({ name }) => [name, catalogue.idOf(name)]),
    descendants: ancestors.map((name) => [...catalogue.descendantsOf(name)]),
    totals: { loads, sets, deleting: [...deleting], marks: [...marks.keys()], paused: [...catalogue.paused] },
  };
}

const large = fc.oneof(fc.nat(200), fc.maxSafeNat());
export const time = fc.oneof(fc.constant(0), fc.integer({ min: 1.7e15, max: 1.8e15 }));
const name = fc.oneof(fc.stringMatching(/^[a-f]{1,2}$/), fc.constant("x".repeat(255)));
const nodes = fc.shuffledSubarray(["a", "0123456789abcdef", "n".repeat(63), "d"]);
const id = fc.integer({ min: 1, max: 12 });
const lifetime = fc
  .record({
    expiresAtMicros: time,
    idleTtlS: fc.nat(1e9),
    renewedMicros: time,
    hasExpired: fc.constant(false),
  })
  .map((drawn) => ({ ...drawn }));
const fork = fc
  .record({
    ancestors: fc.array(fc.oneof(name, fc.constant("")), { minLength: 1, maxLength: 16 }),
    sourceId: id,
    startOffset: large,
    endOffset: large,
    partialBytes: fc.nat(),
    isAtEnd: fc.boolean(),
    isDraft: fc.boolean(),
  })
  .map((drawn) => ({ ...drawn }));
const parts = fc.record({ disk: fc.nat(3), factor: fc.nat(7), start: large, expiresAt: time });
const created = fc
  .tuple(name, nodes, parts, fc.option(lifetime), fc.option(fork, { freq: 2 }), fc.nat(9))
  .map(([name, nodes, parts, lifetime, fork, odd]): MetaChange => {
    const made = creation(name, nodes, parts);
    // Not the layout that a node writes.
    if (odd === 0) made.checkpoint[0] = 1;
    return { kind: "created", creation: made, nodes, ...(lifetime && { lifetime }), ...(fork && { fork }) };
  });
const soleVoter = fc.record({ replica: fc.constantFrom("", "a/00ff/1"), endIndex: large, number: fc.nat(2) });
const tokenId = fc.constantFrom("a", "b", "c");
const token = fc.tuple(tokenId, time, time).map(([id, createdMicros, expiresMicros]) => ({
  id,
  secretHash: new Uint8Array(32),
  operations: ["read"],
  streams: ["*"],
  creator: { name: "cert:a", roles: [], isAdministrator: false },
  createdMicros,
  expiresMicros,
}));
const quota = fc.tuple(tokenId, fc.nat(2)).map(([prefix, scale]) => ({
  prefix,
  maxStreams: scale,
  maxBytes: 2 * scale,
  maxLifetimeS: 3 * scale,
  maxRetentionAgeS: 4 * scale,
  maxRetentionBytes: 5 * scale,
}));
const span = fc
  .tuple(time, time, nodes)
  .map(([a, b, down]) => ({ startMicros: Math.min(a, b), endMicros: Math.max(a, b), down }));
const kind = fc.constantFrom;

export const change = fc.oneof(
  { arbitrary: created, weight: 7 },
  {
    arbitrary: fc.record({ kind: kind("deleting", "deleted", "factorMarked", "forkCompleted", "forkAbandoned"), id }),
    weight: 3,
  },
  fc.record({ kind: kind("forkCompleted"), id, lifetime }),
  fc.record({ kind: kind("renewed"), ids: fc.array(id), nowMicros: time }),
  fc.record({ kind: kind("expired"), streams: fc.array(fc.record({ id, renewedMicros: fc.constant(0) })) }),
  fc.record({
    kind: kind("placed"),
    placements: fc.array(fc.record({ id, nodes, soleVoter: soleVoter.map((drawn) => ({ ...drawn })) })),
  }),
  fc.record({ kind: kind("featureUsed"), feature: fc.constantFrom("many_streams", "archive"), archiveClaimId: name }),
  fc.record({ kind: kind("branched"), ends: fc.array(fc.tuple(id, large)).map((ends) => new Map(ends)) }),
  fc.record({ kind: kind("retentionResumed"), ids: fc.array(id, { maxLength: 2 }) }),
  fc.record({ kind: kind("served"), spans: fc.array(span), nowMicros: time }),
  fc.record({ kind: kind("chosen"), added: nodes, removed: nodes, lostDisks: nodes }),
  fc.record({ kind: kind("defaultsSet"), prefix: name, settings: fc.constantFrom({}, { idleTtlS: 60 }) }),
  fc.record({ kind: kind("quotaSet"), quota }),
  fc.record({ kind: kind("policySet"), policy: fc.record({ version: fc.nat(3), text: name }) }),
  fc.record({ kind: kind("tokenCreated"), token }),
  fc.record({ kind: kind("tokenRevoked"), id: tokenId }),
) as fc.Arbitrary<MetaChange>;
