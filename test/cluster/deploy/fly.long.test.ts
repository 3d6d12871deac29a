/**
 * A cluster with the exact command, environment, ports and checks of fly.toml. Its machines run in network namespaces,
 * and find each other by a name whose AAAA records change. The tests follow docs/guide/fly.md and build on each other.
 */
import assert from "node:assert/strict";
import { X509Certificate } from "node:crypto";
import * as fs from "node:fs";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import { ServerState } from "../../../src/wire/gen/tailrace/v1/cluster_pb.ts";
import { getSecurely } from "../../support/certificates.ts";
import { unless } from "../../support/skip.ts";
import { Machine } from "../support/figures.ts";
import { appName, FlyApp, underLoad } from "../support/fly-app.ts";
import { whyNoCuts } from "../support/hosts.ts";
import { whyNoNameServer } from "../support/name-server.ts";

const whyNot = whyNoCuts ?? whyNoNameServer();
const timeout = 240_000;
const rejoinMaxMs = 15_000;

describe("fly.toml", { ...unless(whyNot === undefined, whyNot ?? "") }, () => {
  let app: FlyApp;

  before(async () => {
    app = await FlyApp.create();
  });
  after(() => app.close());

  test("machines that start one after the other find each other by name, and form one cluster", {
    timeout,
  }, async () => {
    await app.add(["m1"]);
    await app.until(() => app.machine("m1").output.includes("Listening at"));
    assert.equal(await app.machine("m1").passesChecks(), false);
    await app.add(["m2", "m3"]);
    await app.allPass();
    await app.run(["cluster", "status"], /3 nodes, 3 voters.*\nnothing is wrong\n/);
  });

  test("the nodes have the platform's names", { timeout }, async () => {
    // Readiness only means that the node knows a leader. It may learn of the other nodes later, by gossip.
    await app.until(async () => (await app.serversAt("m1")).servers.length === app.machines.length);
    const { servers } = await app.serversAt("m1");
    assert.deepEqual(
      servers.map(({ id, region, apiUrl, peerAddress }) => ({ id, region, apiUrl, peerAddress })),
      app.machines.map(({ id, ipv6, privateUrl }) => {
        return { id, region: "fra", apiUrl: privateUrl, peerAddress: `[${ipv6}]:8401` };
      }),
    );
  });

  test("anonymous callers get nothing, and a machine's private name is in the certificate", { timeout }, async () => {
    for (const page of ["/v1/streams", "/v1/cluster", "/metrics"]) {
      const { status } = await getSecurely(`${app.machine("m1").url}${page}`, { rejectUnauthorized: false });
      assert.equal(status, 401, page);
    }
    const certificate = new X509Certificate(fs.readFileSync(path.join(app.certs, "server.crt")));
    const names = app.machines.map(({ privateUrl }) => new URL(privateUrl).hostname);
    for (const name of [...names, `${appName}.internal`, `${appName}.flycast`]) {
      assert.ok(certificate.checkHost(name), name);
    }
  });

  test("a machine without the CA for its callers exits instead of serving everyone", { timeout }, async () => {
    const authority = app.secrets.get("CA_CRT") ?? "";
    app.secrets.set("CA_CRT", "");
    await app.add(["open"]);
    app.secrets.set("CA_CRT", authority);
    const machine = app.machine("open");
    await app.until(() => !machine.isRunning);
    assert.match(machine.output, /ca\.crt/);
    assert.doesNotMatch(machine.output, /Listening at/);
    await app.lose("open");
  });

  test("a deployment restarts one machine after the other, and no append fails", { timeout }, async () => {
    await underLoad(app, () => app.deploy());
  });

  test("the cluster grows to five voters and shrinks to three, and no append fails", { timeout }, async () => {
    await underLoad(app, async () => {
      await app.add(["m4", "m5"]);
      await app.allPass();
      for (const id of ["m4", "m5"]) await app.run(["cluster", "add", id]);
      await app.hasVoters(["m1", "m2", "m3", "m4", "m5"]);
      await app.run(["cluster", "status"], /nothing is wrong\n[\s\S]*^m4 .* [1-9] +-\nm5 .* [1-9] +-$/m);
      for (const id of ["m1", "m5"]) {
        await app.run(["cluster", "remove", id]);
        await app.isDrained(id);
        await app.destroy(id);
      }
      await app.hasVoters(["m2", "m3", "m4"]);
    });
  });

  test("C110: a machine that migrates rejoins by its id, and its data folder stores no node address", {
    timeout,
  }, async () => {
    const testMachine = await Machine.measure();
    const machine = app.machine("m2");
    const addresses = app.machines.map(({ ipv6 }) => ipv6);
    await underLoad(app, async () => {
      const beginMs = performance.now();
      await app.migrate("m2");
      assert.ok(!addresses.includes(machine.ipv6));
      await app.allPass();
      for (const { id } of app.machines) {
        await app.until(async () => {
          const moved = (await app.serversAt(id)).servers.find((server) => server.id === "m2");
          return moved?.peerAddress === `[${machine.ipv6}]:8401` && moved.state === ServerState.ALIVE && moved.isVoter;
        });
      }
      const { maxMs } = testMachine.report("from the stop until all know the new address", [
        performance.now() - beginMs,
      ]);
      assert.ok(maxMs < rejoinMaxMs * testMachine.factor);
    });
    const files = fs
      .readdirSync(machine.volume, { recursive: true, withFileTypes: true })
      .filter((one) => one.isFile());
    const paths = files.map((file) => path.join(file.parentPath, file.name));
    const having = (text: string) => paths.filter((file) => fs.readFileSync(file).includes(text));
    assert.notDeepEqual(having("load/a"), []);
    // The test can't search for the network's prefix, because the audit log contains the administrator's address.
    assert.deepEqual([...addresses, machine.ipv6].flatMap(having), []);
  });

  test("another machine takes the place of one that is lost with its volume", { timeout }, async () => {
    await underLoad(app, async () => {
      await app.lose("m3");
      await app.run(["cluster", "remove", "m3"]);
      await app.add(["m6"]);
      await app.allPass();
      await app.hasVoters(["m2", "m4", "m6"]);
      await app.run(["cluster", "status"], /^m6 .* [1-9] +-$/m);
    });
  });
});
