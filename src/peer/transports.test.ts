import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import * as http2 from "node:http2";
import type { AddressInfo } from "node:net";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import type { PeerCertificate } from "node:tls";
import { createClient } from "@connectrpc/connect";
import { connectNodeAdapter } from "@connectrpc/connect-node";
import { TestAuthority } from "../../test/support/certificates.ts";
import { temporaryFolder } from "../../test/support/data-folder.ts";
import { systemClock } from "../host/clock.ts";
import { Http2Client } from "../http/http2-client.ts";
import type { Handshake } from "../membership/types.ts";
import { PeerService } from "../wire/gen/tailrace/peer/v1/peer_pb.ts";
import { handshakeResponse } from "./member-messages.ts";
import { MemberNetwork } from "./member-network.ts";
import { checkPeerServer } from "./peer-certificate.ts";
import { Transports } from "./transports.ts";

const handshake: Handshake = {
  node: "a",
  disk: "01",
  instance: "x",
  version: "test",
  clusterId: "",
  peerAddress: "127.0.0.1:1",
  apiUrl: "",
  region: "",
  role: "voter",
  nowMicros: 0,
  bootstrapExpect: 0,
  knownPeers: [],
};

describe("a node may respond only under the node id in its certificate", () => {
  let server: http2.Http2SecureServer;
  let transports: Transports;
  let address = "";
  /** The name under which the server answers. */
  let claimed = "";
  before(async () => {
    const authority = await TestAuthority.create(path.join(temporaryFolder(), "certs"));
    const { cert, key } = await authority.peer("c");
    const keys = { cert: readFileSync(cert, "utf8"), key: readFileSync(key, "utf8"), ca: authority.pem };
    const answers = connectNodeAdapter({
      routes: (router) =>
        router.service(PeerService, {
          health: () => ({ nodeId: claimed, kind: "serving" }),
          greet: () =>
            handshakeResponse({
              handshake: { ...handshake, node: claimed },
              unreachable: "",
              rejection: "",
              original: "",
              isLost: false,
            }),
        }),
    });
    server = http2.createSecureServer(keys, answers);
    await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
    address = `127.0.0.1:${(server.address() as AddressInfo).port}`;
    transports = new Transports((url, reached) => {
      const checkServer = (host: string, certificate: PeerCertificate) =>
        checkPeerServer(host, certificate, { isBlocked: () => false, reached });
      const tls = { files: { keys }, isRequired: true, checkServer };
      return new Http2Client(url.replace("http:", "https:"), { clock: systemClock, tls });
    }, systemClock);
  });
  after(() => {
    transports.close();
    server.close();
  });

  const health = () => createClient(PeerService, transports.to(address, claimed)).health({});
  const probe = () => new MemberNetwork(transports).handshake(address, handshake);

  test("so its own responses are accepted", async () => {
    claimed = "c";
    assert.equal((await health()).kind, "serving");
    assert.equal((await probe()).handshake.node, "c");
  });

  test("so responses in the name of another node are rejected", async () => {
    claimed = "b";
    const why = /the certificate of node c is not valid for node b/;
    await assert.rejects(health(), why);
    await assert.rejects(probe(), why);
  });
});
