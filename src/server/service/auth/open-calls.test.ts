import assert from "node:assert/strict";
import { IncomingMessage, ServerResponse } from "node:http";
import { Socket } from "node:net";
import { beforeEach, describe, test } from "node:test";
import { until } from "../../../../test/support/until.ts";
import { createAccessToken } from "../../../access/access-token.ts";
import type { Caller } from "../../../access/caller.ts";
import type { Policy } from "../../../access/policy.ts";
import { systemClock } from "../../../host/clock.ts";
import { systemRandom } from "../../../host/random.ts";
import { NodeExchange } from "../../../http/node-exchange.ts";
import type { StoredToken } from "../../../wire/catalogue.ts";
import { Call } from "../call/call.ts";
import { OpenCalls } from "./open-calls.ts";
import { Permissions } from "./permissions.ts";

const count = 1_000;
const expiresAtMicros = Number.MAX_SAFE_INTEGER;
const policy: Policy = {
  roles: new Map(),
  rules: [{ subject: "cert:*", allow: ["read"], streams: ["*"] }],
};

/** Counts the decisions about open calls. */
class CountingPermissions extends Permissions {
  checked = 0;

  override whyNot(...asked: Parameters<Permissions["whyNot"]>) {
    this.checked++;
    return super.whyNot(...asked);
  }
}

function newExchange(): NodeExchange {
  const incoming = Object.assign(new IncomingMessage(new Socket()), { httpVersion: "1.1" });
  return new NodeExchange(incoming, new ServerResponse(incoming), { clock: systemClock, answerStallMaxMs: 1_000 });
}

describe("with many open calls", () => {
  let permissions: CountingPermissions;
  let openCalls: OpenCalls;
  let calls: readonly Call[];
  const ended = () => calls.filter((call) => call.ended !== undefined).length;

  const open = async (caller: Caller) => {
    const call = new Call("1", "LogService/Tail", newExchange(), caller);
    await openCalls.follow(call, "read", "a");
    return call;
  };

  beforeEach(async () => {
    permissions = new CountingPermissions();
    permissions.use(policy);
    openCalls = new OpenCalls(systemClock, permissions);
    const subjects = Array.from({ length: count }, (_, at) => ({
      name: `cert:${at}`,
      roles: [],
      isAdministrator: false,
    }));
    calls = await Promise.all(subjects.map((subject) => open({ subject, expiresAtMicros })));
    permissions.checked = 0;
  });

  test("revoking an access token ends only its calls, without checking permissions again", async () => {
    const { id, text, secretHash } = createAccessToken(systemRandom);
    const creator = { name: "cert:a", roles: [], isAdministrator: false };
    const stored: StoredToken = {
      id,
      secretHash,
      creator,
      operations: ["read"],
      streams: ["a"],
      createdMicros: 0,
      expiresMicros: expiresAtMicros,
    };
    let changed = () => {};
    const cluster = {
      all: new Map([[id, stored]]),
      caughtUp: async () => {},
      onChange(listener: () => void) {
        changed = listener;
        return () => {};
      },
    };
    openCalls.accessTokens.follow(() => cluster);
    const call = await open(await openCalls.accessTokens.verify(text));
    permissions.checked = 0;
    cluster.all = new Map();
    changed();
    await until(() => call.ended !== undefined);
    assert.deepEqual([permissions.checked, ended()], [0, 0]);
    openCalls.accessTokens.close();
  });

  test("a new policy is applied over several iterations of the event loop", async () => {
    permissions.use({ ...policy, rules: [] });
    assert.ok(ended() > 0 && ended() < count, `${ended()} ended`);
    await until(() => ended() === count);
    assert.equal(permissions.checked, count);
  });
});

test("a followed call is authorized again for the permissions that it needs later, too", async () => {
  const permissions = new Permissions();
  permissions.use(policy);
  const openCalls = new OpenCalls(systemClock, permissions);
  const caller = { subject: { name: "cert:a", roles: [], isAdministrator: false }, expiresAtMicros };
  const call = new Call("1", "durable_streams/create", newExchange(), caller, openCalls);
  await openCalls.follow(call, "read", "fork");
  permissions.require(call, "read", "source");
  permissions.require(call, "read", "source");

  permissions.use({ roles: new Map(), rules: [{ subject: "cert:*", allow: ["read"], streams: ["fork"] }] });

  assert.throws(() => call.authorize(), /Cannot read stream "source"/);
  assert.equal(call.needs.length, 2);
  call.channel.destroy();
});
