import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { createRouterTransport } from "@connectrpc/connect";
import type { ServerHealth } from "../routing/cluster-view.ts";
import { PeerService } from "../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { askHealth, healthService } from "./health.ts";

const healths: readonly ServerHealth[] = [
  { kind: "serving", exposures: [], notices: [] },
  { kind: "serving", exposures: [], notices: [], pushKeys: ["0a1b"], archiveLocation: "s3://b/p" },
  { kind: "serving", exposures: [], notices: [], peerSerialNumber: "1c5e0a77", takesClientCertificates: true },
  { kind: "serving", exposures: ["clients_without_tls", "peers_without_certificates"], notices: [] },
  {
    kind: "degraded",
    why: "no room",
    rejectsAppends: true,
    exposures: ["clients_without_authentication"],
    notices: [
      { kind: "peer_ca_expires", severity: "warning", what: "it expires", todo: "Renew it" },
      { kind: "callers_unknown", severity: "problem", what: "nobody is known", todo: "Start it again" },
    ],
  },
];

describe("askHealth()", () => {
  const transportTo = (health: ServerHealth) =>
    createRouterTransport(({ service }) => {
      service(
        PeerService,
        healthService(() => ({ node: "n1", health })),
      );
    });

  for (const health of healths) {
    test(`returns the health that the node reports: ${JSON.stringify(health)}`, async () => {
      assert.deepEqual(await askHealth(transportTo(health), "n1"), { takesClientCertificates: false, ...health });
    });
  }

  test("returns nothing if another node answers", async () => {
    assert.equal(await askHealth(transportTo({ kind: "serving" }), "n2"), undefined);
  });
});
