/** The commands of "A majority is lost" in docs/reference/fly.md, as they are written there, on machines of fly.toml. */
import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import { present } from "../../../src/base/assert.ts";
import { read } from "../../support/doc-pages.ts";
import type { ServerProcess } from "../../support/node-process.ts";
import { unless } from "../../support/skip.ts";
import { FlyApp } from "../support/fly-app.ts";
import { whyNoCuts } from "../support/hosts.ts";
import { whyNoNameServer } from "../support/name-server.ts";

const whyNot = whyNoCuts ?? whyNoNameServer();
const timeout = 240_000;
/** The cluster began in fra. */
const region = "lhr";

describe("the recovery on Fly.io", { ...unless(whyNot === undefined, whyNot ?? "") }, () => {
  let app: FlyApp;
  /** The folders of volumes and snapshots, by their ids. */
  const volumes = new Map<string, string>();
  let unattached: string | undefined;
  let served: ServerProcess | undefined;
  let machineCount = 0;
  const newId = () => `m${++machineCount}`;

  before(
    async () => {
      app = await FlyApp.create();
      await app.add([newId(), newId(), newId()]);
      await app.allPass();
      await app.run(["append", "orders"], /^/, "a\nb\n");
      for (const { id, volume, url } of app.machines) {
        await app.run(["read", "orders", "--server", url], /^a\nb\n/);
        volumes.set(id, volume);
      }
      for (const id of volumes.keys()) await app.destroy(id);
    },
    { timeout },
  );
  after(
    async () => {
      await served?.end("SIGKILL");
      await app.close();
    },
    { timeout },
  );

  test("a volume snapshot starts a cluster on a machine with another id, in another region", { timeout }, async () => {
    await follow("No volume is left", { VOLUME: "m1", SNAPSHOT: "m1" });
    await follow("Start a new cluster", { ID: "m4" });
    await app.hasVoters(["m4", "m5", "m6"]);
    await app.run(["append", "orders", "--expected-offset", "2"], /^/, "c\n");
    await app.run(["read", "orders", "--server", app.machine("m5").url], /^a\nb\nc\n/);
  });

  test("a survivor starts a cluster", { timeout }, async () => {
    for (const id of ["m4", "m6"]) await app.lose(id);
    await follow("Choose a survivor", { VOLUME: "m5", ID: "m5" });
    await follow("Start a new cluster", { ID: "m5" });
    await app.hasVoters(["m5", "m7", "m8"]);
    await app.run(["read", "orders"], /^a\nb\nc\n/);
  });

  test("a stream is copied from the fork of another machine's volume", { timeout }, async () => {
    await app.run(["streams", "rm", "orders", "--yes"]);
    await follow("Get streams from a fork", { ID: "m5", FORK: "m2", FORK_REGION: "fra", COPY: "m9", STREAM: "orders" });
    assert.match(await app.run(["read", "orders"]), /^a\nb\n(?!c)/);
  });

  async function follow(heading: string, values: Record<string, string>): Promise<void> {
    const section = present(read("docs/reference/fly.md").split(`\n### ${heading}\n`)[1], heading).split("\n#")[0];
    const names = new Map(Object.entries({ REGION: region, ...values }));
    for (const [, line = ""] of section?.matchAll(/^ {4}(.+)$/gm) ?? []) {
      await fly(line.replace(/\b[A-Z_]+\b/g, (name) => names.get(name) ?? name));
    }
  }

  /** Does what flyctl would do. */
  async function fly(line: string): Promise<void> {
    const flag = (name: string) => new RegExp(` ${name} (?:'(.*?)'|(\\S+))`).exec(line)?.slice(1).join("");
    const required = (name: string) => present(flag(name), `${line} has ${name}`);
    const is = (command: string) => line.startsWith(`fly ${command} `);
    const argument = line.split(" ")[3] ?? "";
    if (is("deploy")) {
      const [name, value = ""] = flag("--env")?.split("=") ?? [];
      app.secrets.delete("MAINTENANCE");
      if (name !== undefined) app.secrets.set(name, value);
      if (app.machines.length === 0) await app.create(newId(), region, present(unattached, "a volume is free"));
      await app.deployAtOnce(region);
      if (flag("--strategy") !== "immediate") await app.allPass();
    } else if (is("scale count")) {
      await app.add(Array.from({ length: Number(argument) - app.machines.length }, newId), required("--region"));
      await app.allPass();
    } else if (is("volumes create")) {
      assert.deepEqual([argument, flag("--region")], [app.fly.text("mounts.source"), region]);
      unattached = volumes.get(required("--snapshot-id"));
    } else if (is("machine clone")) {
      const fork = volumes.get(required("--attach-volume").replace(":/data", ""));
      (await app.create(newId(), required("--region"), fork)).start(region, flag("--override-cmd"));
    } else if (is("machine destroy")) {
      await app.lose(argument);
    } else if (is("ssh console")) {
      const command = app.machine(required("--machine")).console(required("-C"));
      if (line.includes(" serve ")) {
        served = command;
        return await command.untilPrinted("Ready at");
      }
      await app.until(() => command.ending !== undefined);
      assert.equal(command.ending, 0, `${line}\n${command.output()}`);
    } else if (line.startsWith("tailrace ")) {
      const withAddress = line.replace(/(\w+)\.vm\.NAME\.internal/, (_, id) => app.machine(id).host.ipv4);
      await app.run(withAddress.split(" ").slice(1));
    } else {
      assert.ok(["volumes list", "volumes fork", "volumes snapshots list"].some(is), `unknown command: ${line}`);
    }
  }
});
