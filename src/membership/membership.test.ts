import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { assertRejectsWith } from "../../test/support/rejection.ts";
import { openMembership } from "./membership.ts";
import type { MembershipOptions } from "./membership-options.ts";

describe("openMembership()", () => {
  /** Opens a membership that gets no further than its first access to the disk. */
  function open(host: string) {
    const given: Partial<MembershipOptions> = {
      nodeId: "tailrace-0",
      peerAddress: `${host}:8500`,
      apiUrl: `https://${host}:8400`,
      version: "1.0.0",
      options: { seeds: [], region: "eu-central-1a", role: "voter", votersWanted: 3 } as never,
      folder: "/data",
      disk: { open: () => Promise.reject(new Error("the disk was reached")) } as never,
    };
    return openMembership(given as MembershipOptions);
  }

  test("rejects addresses that are too long for gossip, and names the flags", async () => {
    await assertRejectsWith(open("x".repeat(250)), {
      reason: "invalid_field",
      message: /bytes too long for a gossip message/,
    });
  });

  test("accepts long names of Kubernetes", async () => {
    const host = `production-message-log-tailrace-0.production-message-log-tailrace.${"n".repeat(63)}.svc.cluster.local`;
    await assert.rejects(open(host), (error: Error) => !/too long/.test(error.message));
  });
});
