/** For each reason why a volume rejects writes, the error names the cause and the remedy. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import * as path from "node:path";
import { describe, test } from "node:test";
import { Code, ConnectError } from "@connectrpc/connect";
import { connectTo } from "../../src/cli/common/connection.ts";
import { ErrorDetailSchema } from "../../src/wire/gen/tailrace/v1/error_pb.ts";
import { SmallVolume } from "../durability/support/small-volume.ts";
import { runCli } from "../support/cli.ts";
import { startNode } from "../support/node-process.ts";
import { unless } from "../support/skip.ts";
import { until } from "../support/until.ts";

const timeout = 60_000;
const nowhere = "http://127.0.0.1:1";
/** Written directly to a segment, so that each stream needs a new file. */
const value = new Uint8Array(300_000);

const small = SmallVolume.mount(64 << 20, 40);
const skip = unless(small instanceof SmallVolume, `no tmpfs can be mounted: ${small}`);

describe("a volume that rejects writes", () => {
  test("is reported as out of inodes rather than space, and accepts appends again once inodes are free", {
    timeout,
    ...skip,
  }, async () => {
    assert.ok(small instanceof SmallVolume);
    const data = path.join(small.folder, "data");
    const node = await startNode({ data });
    const { client, close } = connectTo(node.url);
    const append = (stream: string) => client.log.append({ stream, records: [{ value }] }).catch(ConnectError.from);
    let rejection: unknown;
    let streams = 0;
    while (!(rejection instanceof ConnectError) && streams < 40) rejection = await append(`s${streams++}`);
    assert.ok(rejection instanceof ConnectError);
    assert.equal(rejection.code, Code.ResourceExhausted);
    assert.match(rejection.message, /the node's disk has no free inodes for new files/);
    assert.match(rejection.findDetails(ErrorDetailSchema)[0]?.todo ?? "", /inodes/);
    assert.ok(
      !((await append("s0")) instanceof ConnectError),
      "a stream that already has its files still accepts appends",
    );
    await until(() =>
      /Some appends are rejected: .* no free inodes .*df -i shows how many are free/.test(node.output()),
    );
    assert.match(await (await fetch(`${node.url}/metrics`)).text(), /^tailrace_disk_full 1$/m);
    const { code, stdout } = await runCli(node.url, ["cluster", "status"]);
    assert.equal(code, 1);
    assert.match(stdout.toString(), /^problem: Node \S+ is degraded: it rejects some appends: .* no free inodes/m);
    for (const name of ["s1", "s2"]) await client.streams.deleteStream({ name });
    assert.ok(!((await append(`s${streams}`)) instanceof ConnectError));
    close();
    assert.equal(await node.end("SIGTERM"), 0);
  });

  test("is reported at startup if it is mounted read-only", { timeout, ...skip }, async () => {
    assert.ok(small instanceof SmallVolume);
    small.clear();
    execFileSync("mount", ["-o", "remount,ro", small.folder]);
    try {
      const data = path.join(small.folder, "data");
      const { code, stderr } = await runCli(nowhere, ["serve", "--data", data, "--listen", "127.0.0.1:0"]);
      assert.equal(code, 1);
      assert.match(stderr, /\(EROFS\).* Remount it read-write/s);
    } finally {
      execFileSync("mount", ["-o", "remount,rw", small.folder]);
    }
  });
});
