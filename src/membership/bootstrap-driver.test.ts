import assert from "node:assert/strict";
import * as fs from "node:fs/promises";
import * as os from "node:os";
import * as path from "node:path";
import { test } from "node:test";
import { pino } from "pino";
import { DyingDisk } from "../../test/cluster/support/dying-disk.ts";
import { systemClock } from "../host/clock.ts";
import { systemHash } from "../host/hash.ts";
import { nodeDisk } from "../host/node-disk.ts";
import type { BootstrapMessage } from "./bootstrap.ts";
import { BootstrapDriver } from "./bootstrap-driver.ts";
import { BootstrapFile } from "./bootstrap-file.ts";

test("a node that is killed while it saves an acceptance has either sent nothing or saved it", async () => {
  const folder = await fs.mkdtemp(path.join(os.tmpdir(), "tailrace-bootstrap-"));
  let kills = 0;
  for (let calls = 0; ; calls++) {
    const disk = new DyingDisk(calls);
    const data = `${folder}/${calls}`;
    await fs.mkdir(data);
    const sent: BootstrapMessage[] = [];
    let hasSpoken: () => void = () => {};
    const spoken = new Promise<void>((resolve) => {
      hasSpoken = resolve;
    });
    const bootstrap = new BootstrapDriver({
      self: "b/disk/0",
      expect: 2,
      clusterId: undefined,
      clock: systemClock,
      logger: pino({ enabled: false }),
      file: await BootstrapFile.open(data, disk, systemHash),
      random: () => 0,
      newClusterId: () => "none",
      exists: () => {},
      send: (_, message) => {
        sent.push(message);
        hasSpoken();
      },
    });
    const proposal = { clusterId: "x", replicas: ["a/disk/0", "b/disk/0"] };
    bootstrap.receive({ kind: "propose", from: "a/disk/0", proposal });
    await Promise.race([spoken, disk.died]);
    bootstrap.stop();
    const { agreement: found } = await BootstrapFile.open(data, nodeDisk(), systemHash);
    if (sent.length > 0) {
      assert.deepEqual(sent, [{ kind: "accepted", from: "b/disk/0", clusterId: "x" }]);
      assert.deepEqual(found.accepted, proposal, `after ${calls} calls`);
      break;
    }
    kills += 1;
  }
  assert.ok(kills >= 5, `it was killed at ${kills} steps`);
  await fs.rm(folder, { recursive: true });
});
