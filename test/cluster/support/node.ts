/**
 * A minimal node for tests: a Raft driver on a real folder and a real port.
 * @module
 */
import * as fs from "node:fs/promises";
import * as os from "node:os";
import * as path from "node:path";
import { systemClock } from "../../../src/host/clock.ts";
import { systemHash } from "../../../src/host/hash.ts";
import { nodeDisk } from "../../../src/host/node-disk.ts";
import { systemRandom } from "../../../src/host/random.ts";
import { Http2Client } from "../../../src/http/http2-client.ts";
import { openDataFolder } from "../../../src/log/data-folder.ts";
import type { DataFolder } from "../../../src/log/state/types.ts";
import { PeerNetwork } from "../../../src/peer/peer-network.ts";
import { lanSettings, type ReplicaId, replicaId } from "../../../src/raft/types.ts";
import { hexOf } from "../../../src/replica/core-batch.ts";
import type { RaftDriverOptions } from "../../../src/replica/driver-options.ts";
import { RaftDriver } from "../../../src/replica/raft-driver.ts";
import { randomOfRun } from "../../support/seeded.ts";
import { openPeerPort } from "./peer-port.ts";

export class TestNode {
  readonly id: string;
  readonly folder: DataFolder;
  readonly driver: RaftDriver;
  readonly network: PeerNetwork;
  readonly url: string;
  readonly #closePort: () => Promise<void>;

  private constructor(parts: {
    id: string;
    folder: DataFolder;
    driver: RaftDriver;
    network: PeerNetwork;
    url: string;
    close: () => Promise<void>;
  }) {
    this.id = parts.id;
    this.folder = parts.folder;
    this.driver = parts.driver;
    this.network = parts.network;
    this.url = parts.url;
    this.#closePort = parts.close;
  }

  /**
   * Starts a node. It adds itself to `addresses`, which has all nodes by id. `stepped` is called after each step of its
   * core.
   */
  static async start(
    id: string,
    folderPath: string,
    addresses: Map<string, string>,
    incarnation: number,
    stepped?: RaftDriverOptions["stepped"],
  ): Promise<TestNode> {
    const folder = await openDataFolder({
      ...{ path: folderPath, disk: nodeDisk(), clock: systemClock, hash: systemHash, random: systemRandom },
      settings: { journalFiles: 4, journalFileBytes: 1 << 20, arenaBytes: 1 << 20 },
    });
    const network = new PeerNetwork(
      {
        clock: systemClock,
        ...{ clusterId: "test", node: id, hash: systemHash, addressOf: (node) => addresses.get(node) },
        connect: (address) => new Http2Client(address, { clock: systemClock }),
        isLost: () => false,
        onProtocolError: () => {},
        endLog: () => Promise.reject(new Error("endLog is not supported in tests")),
      },
      () => driver,
    );
    const driver: RaftDriver = new RaftDriver({
      ...{
        node: id,
        disk: hexOf(folder.diskId),
        incarnation,
        folder,
        net: network,
        clock: systemClock,
        hash: systemHash,
      },
      ...{ random: randomOfRun, settings: lanSettings },
      ...(stepped && { stepped }),
    });
    const { url, close } = await openPeerPort(network);
    addresses.set(id, url);
    return new TestNode({ id, folder, driver, network, url, close });
  }

  /** The id of its replicas. */
  get replica(): ReplicaId {
    return replicaId(this.id, hexOf(this.folder.diskId), 0);
  }

  /** Stops it abruptly, like a killed process. */
  async kill(): Promise<void> {
    this.driver.stop();
    this.network.close();
    await this.#closePort();
    await this.folder.close();
  }
}

/** Creates a temporary folder for a test. */
export function temporaryFolder(): Promise<string> {
  return fs.mkdtemp(path.join(os.tmpdir(), "tailrace-cluster-"));
}
