import assert from "node:assert/strict";
import type { Scenario } from "../support/namespace.ts";
import { blockWith, commandWith } from "../support/page.ts";
import { get, startBucket, underLoad } from "../support/programs.ts";
import { assertGreetings, install, uninstall, untilHealthy } from "../support/release.ts";

const withTestBucket = (command: string) => command.replace("s3://backups/", "s3://bucket/");

export const backup: Scenario = {
  steps: {
    "the CronJob backs up to a bucket with a private authority": async (namespace) => {
      await startBucket(namespace);
      await namespace.runFromPage("create configmap authorities");
      await install(namespace, "--set extraCa.configMapName=authorities --set backup.keep=1");
      const variables =
        "--from-literal=AWS_ENDPOINT_URL=https://bucket:9000 --from-literal=AWS_EC2_METADATA_DISABLED=true";
      await namespace.run(`${commandWith("create secret generic bucket").replaceAll("...", "test")} ${variables}`);
      await namespace.run(withTestBucket(commandWith("backup.to=")));
      await namespace.runFromPage("create job first-backup");
      await namespace.run("kubectl wait job/first-backup --for condition=Complete --timeout 3m");
      await namespace.runFromPage("tailrace append greetings");
      await namespace.run(`kubectl create job second-backup --from=cronjob/tailrace-backup
        kubectl wait job/second-backup --for condition=Complete --timeout 3m`);
      const ca = namespace.readFile("company-ca.crt");
      const { body } = await get(namespace, "https://bucket:9000/bucket?prefix=tailrace/backups/", { ca });
      assert.equal(body.match(/<Key>/g)?.length, 1, body);
    },

    "the newest backup is restored into a new cluster": async (namespace) => {
      const { id } = await untilHealthy(namespace);
      await uninstall(namespace);
      await namespace.runFromPage("delete pvc --selector");
      await namespace.run(`${withTestBucket(commandWith("restore.from=s3"))} --set extraCa.configMapName=authorities`);
      // kubectl fails until the container has started.
      await namespace.eventually(() => namespace.runFromPage("--container restore"));
      await namespace.eventually(() => namespace.runFromPage("resume-retention"));
      assert.notEqual((await untilHealthy(namespace)).id, id);
      await assertGreetings(namespace, 2);
    },

    "the first pod doesn't restore again, with or without its volume": async (namespace) => {
      const { id } = await untilHealthy(namespace);
      await namespace.runFromPage("tailrace append greetings");
      await namespace.runFromPage("kubectl delete pod --selector");
      await untilHealthy(namespace);
      await namespace.run(blockWith("delete pvc data-tailrace-1").replaceAll("tailrace-1", "tailrace-0"));
      assert.equal((await untilHealthy(namespace)).id, id);
      assert.match(await namespace.runFromPage("--container restore"), /Not restoring/);
    },

    "ending the restore fails no append": async (namespace) => {
      await underLoad(namespace, async () => {
        await namespace.runFromPage("reuse-values --set restore.from=");
        await untilHealthy(namespace);
      });
      await assertGreetings(namespace, 3);
    },
  },
};
