import assert from "node:assert/strict";
import { describe, test } from "node:test";
import type { Effect, RaftEvent } from "../../raft/effects.ts";
import type { Hello } from "../../raft/inputs.ts";
import type { FollowerMessage, LeaderMessage } from "../../raft/types.ts";
import { ReplicationWatch } from "./replication-watch.ts";

const hello = (from: string): Hello => ({ from, disk: "d", incarnation: 1, number: 1 });
const tick = { kind: "tick" } as const;

/** A watch, and the round trips that it reports. */
class World {
  nowMs = 0;
  readonly trips: [string, number][] = [];
  changes = 0;
  readonly watch = new ReplicationWatch({
    missedAfterMs: 200,
    nowMs: () => this.nowMs,
    roundTrip: (node, ms) => void this.trips.push([node, ms]),
  });

  send(to: string, ...messages: LeaderMessage[]): void {
    this.watch.stepped(tick, [{ kind: "toFollower", hello: hello(to), messages }]);
  }

  sendHeartbeat(to: string, n: number): void {
    this.send(to, { kind: "heartbeat", n, lastAcked: 0 });
  }

  receive(from: string, ...messages: FollowerMessage[]): void {
    this.watch.stepped({ kind: "fromFollower", hello: hello(from), messages }, []);
  }

  receiveResponse(from: string, n: number): void {
    this.receive(from, { kind: "heartbeatResponse", n });
  }

  emit(group: number, term: number, ...events: RaftEvent[]): void {
    this.watch.stepped(
      tick,
      events.map((event): Effect => ({ kind: "event", group, event, term })),
    );
  }
}

describe("ReplicationWatch", () => {
  test("measures the round trip of heartbeats to each node", () => {
    const world = new World();
    world.sendHeartbeat("b", 1);
    world.sendHeartbeat("c", 1);
    world.nowMs = 3;
    world.receiveResponse("c", 1);
    world.nowMs = 100;
    world.send("b", { kind: "commit", group: 1, term: 1, commit: 5 }, { kind: "heartbeat", n: 2, lastAcked: 0 });
    world.nowMs = 104;
    world.receive("b", { kind: "ack", group: 1, term: 1, durable: 5, credit: 9 }, { kind: "heartbeatResponse", n: 2 });
    assert.deepEqual(world.trips, [
      ["c", 3],
      ["b", 4],
    ]);
    assert.deepEqual([...world.watch.missed], []);
  });

  test("a heartbeat covered by a later response is neither missed nor measured", () => {
    const world = new World();
    world.sendHeartbeat("b", 1);
    world.sendHeartbeat("b", 2);
    world.receiveResponse("b", 2);
    world.receiveResponse("b", 1);
    world.nowMs = 1000;
    world.sendHeartbeat("b", 3);
    assert.deepEqual(world.trips, [["b", 0]]);
    assert.deepEqual([...world.watch.missed], []);
  });

  test("a heartbeat without a timely response is missed once, and a late response is not measured", () => {
    const world = new World();
    world.sendHeartbeat("b", 1);
    world.nowMs = 100;
    world.sendHeartbeat("b", 2);
    world.nowMs = 200;
    world.sendHeartbeat("b", 3);
    assert.deepEqual([...world.watch.missed], []);
    world.nowMs = 301;
    world.sendHeartbeat("b", 4);
    assert.deepEqual([...world.watch.missed], [["b", 2]]);
    world.nowMs = 310;
    world.receiveResponse("b", 2);
    world.receiveResponse("b", 4);
    assert.deepEqual(world.trips, [["b", 9]]);
    assert.deepEqual([...world.watch.missed], [["b", 2]]);
  });

  test("heartbeats that are unanswered when a session ends are not missed", () => {
    const world = new World();
    world.sendHeartbeat("b", 1);
    world.watch.stepped({ kind: "ended", hello: hello("b") }, []);
    world.nowMs = 1000;
    world.sendHeartbeat("b", 2);
    assert.deepEqual([...world.watch.missed], []);
  });

  test("the number of tracked heartbeats is limited", () => {
    const world = new World();
    for (let n = 1; n <= 1000; n++) world.sendHeartbeat("b", n);
    world.nowMs = 1000;
    world.sendHeartbeat("b", 1001);
    assert.deepEqual([...world.watch.missed], [["b", 256]]);
  });

  test("counts elections, leaders by term, and events of replicas", () => {
    const world = new World();
    world.emit(1, 1, "started an election", "became leader");
    world.emit(2, 1, "follows", "follows");
    world.emit(2, 1, "lost its leader", "follows");
    world.emit(2, 3, "started an election");
    world.emit(2, 4, "follows", "repaired");
    world.emit(3, 1, "became leader without a batch", "restarted at a checkpoint", "committed");
    const { elections, electionsWon, leaders, repaired, restarted, renewed } = world.watch;
    assert.deepEqual(
      { elections, electionsWon, leaders, repaired, restarted, renewed },
      { elections: 2, electionsWon: 2, leaders: 4, repaired: 1, restarted: 1, renewed: 0 },
    );
  });

  test("a reelection is an election won after the loss of a leader, not a transfer", () => {
    const world = new World();
    world.emit(1, 1, "started an election", "became leader");
    world.emit(1, 2, "follows", "stepped up");
    world.emit(1, 3, "started an election", "became leader without a batch");
    assert.equal(world.watch.reelections, 0);
    // This transfer fails.
    world.emit(1, 4, "follows", "stepped up");
    world.emit(1, 5, "started an election");
    world.emit(1, 6, "started an election", "became leader");
    assert.equal(world.watch.reelections, 1);
  });

  test("a closed group is forgotten", () => {
    const world = new World();
    world.emit(1, 1, "follows");
    world.watch.stepped({ kind: "close", group: 1 }, []);
    world.emit(1, 1, "follows");
    assert.equal(world.watch.leaders, 2);
  });

  test("notifies listeners only when leaders or voters change", () => {
    const world = new World();
    const stop = world.watch.onChange(() => {
      world.changes += 1;
    });
    const notable: RaftEvent[] = [
      "became leader",
      "stepped down: no majority follows",
      "lost its leader",
      "changed voters",
    ];
    for (const event of notable) world.emit(1, 1, event);
    world.emit(2, 1, "follows");
    world.emit(2, 1, "follows", "committed", "answered a read", "granted a vote");
    assert.equal(world.changes, 5);
    stop();
    world.emit(1, 2, "became leader");
    assert.equal(world.changes, 5);
  });
});
