import type { Scenario } from "../support/namespace.ts";
import { blockWith } from "../support/page.ts";
import { underLoad } from "../support/programs.ts";
import {
  assertGreetings,
  assertRejected,
  install,
  installCommand,
  uninstall,
  untilHealthy,
  upgrade,
} from "../support/release.ts";

export const certManager: Scenario = {
  needs: "crd/certificates.cert-manager.io",
  steps: {
    "enabling cert-manager with another authority is rejected": async (namespace) => {
      await install(namespace);
      await untilHealthy(namespace);
      await assertRejected(namespace, `${upgrade} --set tls.certManager.enabled=true`, /Cannot .*trust/);
    },

    "enabling cert-manager with the same authority fails no append": (namespace) =>
      underLoad(namespace, async () => {
        await namespace.run(blockWith("create secret tls my-ca"));
        await untilHealthy(namespace);
      }),

    "a release with the chart's own authority serves": async (namespace) => {
      await uninstall(namespace);
      await namespace.run("kubectl delete secrets --all");
      await namespace.run(`${installCommand} --set tls.certManager.enabled=true`);
      await untilHealthy(namespace);
      await assertGreetings(namespace, 1);
    },
  },
};
