import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { ManualClock } from "../../../../test/support/manual-clock.ts";
import { createAccessToken } from "../../../access/access-token.ts";
import { systemRandom } from "../../../host/random.ts";
import type { ClusterTokens } from "../../../routing/cluster-view.ts";
import type { StoredToken } from "../../../wire/catalogue.ts";
import { AccessTokens, tokensCutOffMaxMs, tokensWaitingMax } from "./access-tokens.ts";

/** The tokens of a cluster that can be unreachable, and this node's view of them. */
class TestCluster implements ClusterTokens {
  all = new Map<string, StoredToken>();
  /** The tokens that the cluster has committed. `all` is this node's copy. */
  committed = new Map<string, StoredToken>();
  isReachable = true;
  asked = 0;
  readonly #listeners = new Set<() => void>();

  async caughtUp(): Promise<void> {
    this.asked += 1;
    if (!this.isReachable) throw new Error("no leader");
    this.#apply();
  }

  onChange(listener: () => void): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  create(expiresMicros = 9e12): string {
    const { id, text, secretHash } = createAccessToken(systemRandom);
    const creator = { name: "cert:a", roles: [], isAdministrator: false };
    const rights = { operations: ["read", "fly"], streams: ["orders/*"] };
    this.committed.set(id, { id, secretHash, ...rights, creator, createdMicros: 0, expiresMicros });
    return text;
  }

  revokeAll(): void {
    this.committed.clear();
    this.#apply();
  }

  #apply(): void {
    this.all = new Map(this.committed);
    for (const listener of this.#listeners) listener();
  }
}

function follow(cluster: ClusterTokens) {
  const clock = new ManualClock();
  const heard = { changes: 0 };
  const tokens = new AccessTokens(clock, () => {
    heard.changes += 1;
  });
  tokens.follow(() => cluster);
  return { clock, tokens, heard };
}

describe("access tokens", () => {
  test("are known without a wait only once this node has them", async () => {
    const cluster = new TestCluster();
    const { tokens } = follow(cluster);
    const text = cluster.create();
    assert.deepEqual([tokens.known(text), tokens.known(text.slice(0, -1))], [undefined, undefined]);
    assert.equal(await tokens.verify(text), tokens.known(text));
  });

  test("yield a subject with the token's limits and creator", async () => {
    const cluster = new TestCluster();
    const { tokens } = follow(cluster);
    const text = cluster.create(7e12);
    const id = text.split("_")[1];
    assert.deepEqual(await tokens.verify(text), {
      subject: {
        name: `token:${id}`,
        roles: [],
        isAdministrator: false,
        // Only a newer version knows the other operation.
        limits: { operations: ["read"], streams: ["orders/*"] },
        creator: { name: "cert:a", roles: [], isAdministrator: false },
      },
      expiresAtMicros: 7e12,
    });
  });

  test("that are unknown locally cause one shared query to the cluster", async () => {
    const cluster = new TestCluster();
    const { tokens } = follow(cluster);
    const texts = Array.from({ length: 50 }, () => cluster.create());
    await Promise.all(texts.map(async (text) => await tokens.verify(text)));
    assert.ok(cluster.asked <= 2, `${cluster.asked} questions`);
    const known = cluster.asked;
    await Promise.all(texts.map(async (text) => await tokens.verify(text)));
    assert.equal(cluster.asked, known);
  });

  test("are rejected as retryable once the node has been partitioned for too long", async () => {
    const cluster = new TestCluster();
    const { clock, tokens, heard } = follow(cluster);
    const text = cluster.create();
    const caller = await tokens.verify(text);
    cluster.isReachable = false;
    await clock.pass(tokensCutOffMaxMs - 1_000);
    assert.equal(tokens.whyNot(caller), undefined);
    assert.equal(await tokens.verify(text), caller);
    const before = heard.changes;
    await clock.pass(2_500);
    assert.ok(heard.changes > before, "open calls are checked again");
    assert.equal(tokens.whyNot(caller)?.reason, "not_ready");
    await assert.rejects(async () => await tokens.verify(text), { reason: "not_ready", message: /cluster/ });
    cluster.isReachable = true;
    assert.equal(await tokens.verify(text), caller);
    assert.equal(tokens.whyNot(caller), undefined);
    tokens.close();
  });

  test("that are unknown aren't reported as revoked while the cluster is unreachable", async () => {
    const cluster = new TestCluster();
    const { tokens } = follow(cluster);
    await tokens.verify(cluster.create());
    cluster.isReachable = false;
    await assert.rejects(async () => await tokens.verify(cluster.create()), { reason: "not_ready" });
  });

  test("are rejected at once if too many of their address wait for a cluster that doesn't answer", async () => {
    const cluster = new TestCluster();
    const { clock, tokens } = follow(cluster);
    const known = cluster.create();
    await tokens.verify(known);
    cluster.caughtUp = () => new Promise(() => {});
    const verify = () => tokens.verify(createAccessToken(systemRandom).text);
    const waiting = Array.from({ length: tokensWaitingMax }, async () => await assert.rejects(async () => verify()));
    await assert.rejects(async () => await verify(), {
      reason: "not_ready",
      message: /tokens_waiting_max is 1000/,
      facts: { retryAfterMs: 1_000, limit: { name: "tokens_waiting_max", value: tokensWaitingMax } },
    });
    await tokens.verify(known);
    const fromElsewhere = async () =>
      await tokens.verify(createAccessToken(systemRandom).text, { clientAddress: "192.0.2.7" });
    waiting.push(assert.rejects(fromElsewhere, { message: /can't reach the cluster/ }));
    await clock.pass(2_000);
    await Promise.all(waiting);
    // The queue accepts tokens again.
    const late = assert.rejects(async () => await verify(), { message: /can't reach the cluster/ });
    await clock.pass(2_000);
    await late;
    tokens.close();
  });

  test("are rejected once they are revoked", async () => {
    const cluster = new TestCluster();
    const { tokens, heard } = follow(cluster);
    const text = cluster.create();
    const caller = await tokens.verify(text);
    const before = heard.changes;
    cluster.revokeAll();
    assert.equal(heard.changes, before + 1);
    assert.equal(tokens.whyNot(caller)?.reason, "unauthenticated");
    await assert.rejects(async () => await tokens.verify(text), { name: "TokenError", reason: "revoked" });
  });
});
