import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { TailraceError } from "../../../model/errors.ts";
import { SetPolicyRequestSchema } from "../../../wire/gen/tailrace/v1/access_pb.ts";
import { runAuthorized } from "../authorized-run.ts";
import { accessService } from "./access.ts";

describe("a block of a voter's peer certificate", () => {
  /** The error for a block of "b" at node "a". The third voter, "c", doesn't answer. */
  async function errorWith(third: { blockedSerialNumber?: string }, second = {}): Promise<TailraceError> {
    const servers = [
      { id: "a", isSelf: true, health: { peerSerialNumber: "a1" } },
      { id: "b", isSelf: false, health: { peerSerialNumber: "b2" }, ...second },
      { id: "c", isSelf: false, health: undefined, ...third },
    ];
    const cluster = { describe: async () => ({ voters: ["a", "b", "c"], servers }), policy: async () => undefined };
    const api = {
      permissions: { require() {} },
      drain: { isDraining: false },
      state: () => ({ kind: "serving", cluster }),
    };
    const subject = { name: "cert:admin", roles: ["admin"], isAdministrator: true };
    const call = { caller: { subject }, routing: "pass_on", race: <T>(work: Promise<T>) => work };
    const request = create(SetPolicyRequestSchema, { policy: '{"blocked":["serial:b2"],"rules":[]}' });
    try {
      await runAuthorized(api as never, accessService.setPolicy, request, call as never);
    } catch (error) {
      if (error instanceof TailraceError) return error;
      throw error;
    }
    return assert.fail("it was accepted");
  }

  test("names the unresponsive voter that the majority depends on, and says what to do", async () => {
    const { message, todo } = await errorWith({});
    assert.match(message, /certificate of b, and the cluster would have no majority .*, because c did not respond$/);
    assert.match(todo, /^Renew the certificate .*, then block the old one\. Or try again when c can be reached$/);
  });

  test("is rejected if the voter is too slow to say which certificate it has", async () => {
    const { message } = await errorWith({ blockedSerialNumber: "c3" }, { health: undefined });
    assert.match(message, /may be the peer certificate of b, which did not respond/);
  });

  test("doesn't wait for a voter that an earlier policy blocks", async () => {
    const { message, todo } = await errorWith({ blockedSerialNumber: "c3" });
    assert.match(message, /no majority of its voters$/);
    assert.match(todo, /then block the old one$/);
  });
});
