/** Combining the responses of several nodes. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { create, type MessageInitShape } from "@bufbuild/protobuf";
import {
  GetServersResponseSchema,
  LagReason,
  type Server,
  ServerHealth,
  ServerState,
} from "../../wire/gen/tailrace/v1/cluster_pb.ts";
import { assemble, type StatusResponse } from "./overview.ts";
import { loadWords, streamsWords } from "./words.ts";

type Init = MessageInitShape<typeof GetServersResponseSchema>;
const answer = (cluster: Init["cluster"], ...servers: NonNullable<Init["servers"]>): StatusResponse =>
  create(GetServersResponseSchema, { ...(cluster && { cluster }), servers });
const find = (servers: readonly Server[], id: string): Server => {
  const found = servers.find((server) => server.id === id);
  assert.ok(found);
  return found;
};

describe("assemble()", () => {
  test("a downgrade is blocked if any node, leader or not, reports a newer feature", () => {
    const downgradeBlockedBy = (...blockedBy: string[]) => answer({ downgrade: { version: "0.1.0", blockedBy } });
    const released = answer({ leader: "a", term: 9n });
    const { cluster } = assemble(
      [released, downgradeBlockedBy(), downgradeBlockedBy("policy"), downgradeBlockedBy("policy", "tokens")],
      [],
    );
    assert.deepEqual(cluster.downgrade?.blockedBy, ["policy", "tokens"]);
    assert.equal(assemble([released], []).cluster.downgrade, undefined);
  });

  test("the numbers of streams come from a node that knows them, or else are unknown", () => {
    const restarted = answer({ term: 9n, streams: 1n, streamsUnknown: true }, { id: "a", isSelf: true }, { id: "b" });
    const running = answer(
      { term: 8n, streams: 5n, systemStreams: 1n },
      { id: "a", holds: 6n },
      { id: "b", holds: 4n },
    );
    const wordsOf = (...responses: StatusResponse[]) => {
      const overview = assemble(responses, []);
      return [
        streamsWords(overview.cluster),
        ...overview.servers.map((server) => loadWords(overview, server, "holds")),
      ];
    };
    assert.deepEqual(wordsOf(restarted, running), ["5 streams + 1 system", "6", "4"]);
    assert.deepEqual(wordsOf(restarted), ["streams unknown", "unknown", "unknown"]);
  });

  test("the streams that a node leads are counted by the others while it doesn't know its streams", () => {
    const restarted = answer({ streamsUnknown: true }, { id: "a", isSelf: true }, { id: "b" }, { id: "c" });
    const second = answer({ streams: 9n }, { id: "a", leads: 2n }, { id: "b", isSelf: true, leads: 4n });
    const third = answer({ streams: 9n }, { id: "a", leads: 3n }, { id: "b", leads: 5n }, { id: "c", leads: 2n });
    const overview = assemble([restarted, second, third], []);
    assert.deepEqual(
      overview.servers.map((server) => loadWords(overview, server, "leads")),
      ["3", "4", "2"],
    );
  });

  test("a node's load and health come from its own response, and its state from the first response", () => {
    const first = answer(
      undefined,
      { id: "a", isSelf: true, state: ServerState.ALIVE, leads: 1n, leadsStreams: ["x"], holds: 3n },
      { id: "b", state: ServerState.DEAD, leads: 9n, leadsStreams: ["old"], holds: 9n, region: "fra" },
    );
    const second = answer(
      undefined,
      { id: "a", state: ServerState.ALIVE, leads: 5n },
      {
        id: "b",
        isSelf: true,
        state: ServerState.ALIVE,
        leads: 2n,
        leadsStreams: ["y", "z"],
        holds: 3n,
        health: ServerHealth.DEGRADED,
        healthReason: "no room",
      },
    );
    const { servers, answered } = assemble([first, second], []);
    const reported = servers.map(({ id, state, leads, leadsStreams, holds }) => ({
      id,
      state,
      leads,
      leadsStreams,
      holds,
    }));
    assert.deepEqual(reported, [
      { id: "a", state: ServerState.ALIVE, leads: 1n, leadsStreams: ["x"], holds: 3n },
      { id: "b", state: ServerState.DEAD, leads: 2n, leadsStreams: ["y", "z"], holds: 3n },
    ]);
    const { region, health, healthReason } = find(servers, "b");
    assert.deepEqual(
      { region, health, healthReason },
      { region: "fra", health: ServerHealth.DEGRADED, healthReason: "no room" },
    );
    assert.deepEqual([...answered], ["a", "b"]);
  });

  test("a node's lag is the worst that any leader reports, and lagging streams are added up", () => {
    const behind = (stream: string, ms: bigint, streams: bigint) => ({
      id: "c",
      lag: { stream, ms, streams, reason: LagReason.SLOW },
    });
    const { servers } = assemble(
      [
        answer(undefined, { id: "a", isSelf: true }, behind("x", 5n, 2n)),
        answer(undefined, { id: "b", isSelf: true }, behind("y", 70n, 1n)),
        answer(undefined, { id: "c", isSelf: true }),
      ],
      [],
    );
    const { stream, ms, streams } = find(servers, "c").lag ?? {};
    assert.deepEqual({ stream, ms, streams }, { stream: "y", ms: 70n, streams: 3n });
    assert.equal(find(servers, "a").lag, undefined);
  });

  test("streams that lack replicas are added up over their leaders", () => {
    const { cluster } = assemble(
      [
        answer({ underReplicated: 5n, underReplicatedStreams: ["y"] }),
        answer({ leader: "b", underReplicated: 1n, underReplicatedStreams: ["x"] }),
      ],
      [],
    );
    assert.deepEqual([cluster.underReplicated, cluster.underReplicatedStreams], [6n, ["x", "y"]]);
  });

  test("a node that appears only in a later response is included", () => {
    const { servers } = assemble([answer(undefined, { id: "b" }), answer(undefined, { id: "a" }, { id: "b" })], []);
    assert.deepEqual(
      servers.map(({ id }) => id),
      ["a", "b"],
    );
  });

  test("the voters come from the node that knows the newest leader", () => {
    const old = answer({ leader: "a", term: 3n, voters: ["a", "b"] }, { id: "a", isVoter: true, isLeader: true });
    const known = answer({ leader: "b", term: 4n, voters: ["b", "c"] }, { id: "b" });
    const unknown = answer({ leader: "", term: 4n, voters: ["a", "b"] }, { id: "c" });
    for (const answers of [
      [old, known, unknown],
      [unknown, old, known],
    ]) {
      const { cluster, servers } = assemble(answers, []);
      assert.deepEqual([cluster.leader, cluster.term, cluster.voters], ["b", 4n, ["b", "c"]]);
      assert.deepEqual(
        servers.map(({ isVoter, isLeader }) => [isVoter, isLeader]),
        [
          [false, false],
          [true, true],
          [true, false],
        ],
      );
    }
  });

  test("a node that lacks most streams by its own count is catching up, although it doesn't follow in a few", () => {
    const lagWith = (lacking: bigint) => {
      const own = { id: "c", isSelf: true, lag: { stream: "idle", streams: lacking } };
      const seen = { id: "c", lag: { stream: "awake", ms: 60_000n, streams: 5n, reason: LagReason.NOT_FOLLOWING } };
      const { stream, reason, streams } =
        find(assemble([answer({}, seen), answer({}, own)], []).servers, "c").lag ?? {};
      return [stream, reason, streams];
    };
    assert.deepEqual(lagWith(200_000n), ["idle", LagReason.UNSPECIFIED, 200_000n]);
    assert.deepEqual(lagWith(2n), ["awake", LagReason.NOT_FOLLOWING, 5n]);
  });

  test("a stream has no leader if no node claims to lead it", () => {
    const leaderless = (...names: string[]) => ({
      leader: "a",
      term: 1n,
      leaderless: BigInt(names.length),
      leaderlessStreams: names.map((name) => ({ name, voters: ["a"] })),
    });
    const { cluster } = assemble(
      [
        answer(leaderless("x", "y", "_meta"), { id: "a", isSelf: true, leadsStreams: ["z"] }),
        answer(leaderless("x", "z"), { id: "b", isSelf: true, leadsStreams: ["y"] }),
      ],
      [],
    );
    assert.deepEqual([cluster.leaderless, cluster.leaderlessStreams.map(({ name }) => name)], [1n, ["x"]]);
  });

  test("a replica counts as lost if any node reports it as lost", () => {
    const reporting = (...replacedVoters: string[]) => ({
      term: 1n,
      leaderless: 1n,
      leaderlessStreams: [{ name: "x", voters: ["a", "b"], replacedVoters }],
    });
    const { cluster } = assemble([answer(reporting("a", "b"), { id: "a" }), answer(reporting("b"), { id: "b" })], []);
    assert.deepEqual(
      cluster.leaderlessStreams.map(({ replacedVoters }) => replacedVoters),
      [["a", "b"]],
    );
  });

  test("the most complete copy says who the voters of a leaderless stream are", () => {
    const answers = [
      { name: "x", voters: ["a"], replacedVoters: ["a"], lastTerm: 1n, endIndex: 50n },
      { name: "x", voters: ["a", "d", "e"], lastTerm: 2n, endIndex: 9n },
    ].map((stream) => answer({ leaderlessStreams: [stream] }, { id: "a" }));
    for (const ordered of [answers, answers.toReversed()]) {
      const [stream] = assemble(ordered, []).cluster.leaderlessStreams;
      assert.deepEqual([stream?.voters, stream?.replacedVoters], [["a", "d", "e"], []]);
    }
  });

  test("if the list of leaderless streams is truncated, the reported count is used", () => {
    const names = Array.from({ length: 1000 }, (_, at) => ({ name: `s${at}` }));
    const { cluster } = assemble(
      [answer({ streams: 9000n, leaderless: 5000n, leaderlessStreams: names }, { id: "a" })],
      [],
    );
    assert.equal(cluster.leaderless, 5000n);
  });

  test("a truncated list counts whatever its length, without the streams that a node claims to lead", () => {
    const reported = { streams: 9000n, leaderless: 5000n, leaderlessStreams: [{ name: "x" }, { name: "y" }] };
    const answers = [answer(reported, { id: "a" }), answer({}, { id: "b", isSelf: true, leadsStreams: ["y"] })];
    assert.equal(assemble(answers, []).cluster.leaderless, 4999n);
  });

  describe("if a node leads more streams than it can name", () => {
    const shared = { name: "shared", voters: ["a", "b", "c"], replacedVoters: ["c"], placement: ["a", "b", "c"] };
    const lost = { name: "lost", voters: ["c"], replacedVoters: ["c"], placement: ["c"] };
    const busy = (cluster: Init["cluster"]) =>
      answer({ streams: 2500n, ...cluster }, { id: "a", isSelf: true, leads: 2400n, leadsStreams: ["other"] });
    const reportBy = (...leaderlessStreams: (typeof shared)[]) =>
      answer({ streams: 2500n, leaderless: 1500n, leaderlessStreams }, { id: "c", isSelf: true });
    const namesOf = (...responses: StatusResponse[]) =>
      assemble(responses, []).cluster.leaderlessStreams.map(({ name }) => name);

    test("a stream in which it votes has a leader, unless it reports that stream too", () => {
      assert.deepEqual(namesOf(reportBy(shared, lost), busy({})), ["lost"]);
      assert.deepEqual(namesOf(reportBy(shared), busy({ leaderless: 1n, leaderlessStreams: [shared] })), ["shared"]);
    });

    test("its silence proves nothing about streams that it may not know, hold or name", () => {
      assert.deepEqual(namesOf(reportBy(shared), busy({ streamsUnknown: true })), ["shared"]);
      assert.deepEqual(namesOf(reportBy(shared), busy({ leaderless: 1n })), ["shared"]);
      assert.deepEqual(namesOf(reportBy({ ...shared, placement: ["b", "c"] }), busy({})), ["shared"]);
      assert.deepEqual(namesOf(reportBy({ ...shared, replacedVoters: ["a"] }), busy({})), ["shared"]);
    });

    test("only the streams that no node leads can lack a leader", () => {
      assert.equal(assemble([reportBy(lost), busy({})], []).cluster.leaderless, 100n);
    });
  });
});
