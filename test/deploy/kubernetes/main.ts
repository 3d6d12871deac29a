/**
 * `npm run test:kubernetes`: runs the steps of docs/reference/kubernetes.md on a real Kubernetes cluster.
 * @module
 */
import { AssertionError } from "node:assert";
import * as path from "node:path";
import { Argument, Command, InvalidArgumentError } from "commander";
import { root } from "../../support/doc-pages.ts";
import { forbidsSkips } from "../../support/skip.ts";
import { backup } from "./scenarios/backup.ts";
import { certManager } from "./scenarios/cert-manager.ts";
import { recovery } from "./scenarios/recovery.ts";
import { rollout } from "./scenarios/rollout.ts";
import { scale } from "./scenarios/scale.ts";
import { zones } from "./scenarios/zones.ts";
import { type Image, Namespace, type Scenario, type Target } from "./support/namespace.ts";

const scenarios = { rollout, scale, recovery, backup, zones, "cert-manager": certManager };

const command = new Command("npm run test:kubernetes --")
  .description("Runs each scenario in a new namespace, and deletes it afterwards. It needs kubectl and Helm.")
  .addArgument(new Argument("[scenario...]", "all by default").choices(Object.keys(scenarios)))
  .requiredOption("--context <name>", "context of a cluster for tests; the current one is never assumed", parseContext)
  .requiredOption("--image <name:tag>", "image from deploy/Dockerfile that the cluster has, or can pull", parseImage)
  .option("--previous-image <name:tag>", "image of an earlier release, from which rollout upgrades", parseImage)
  .option("--logs <folder>", "folder for the logs of failed scenarios", path.join(root, "build/kubernetes"))
  .showHelpAfterError()
  .parse();
const options = command.opts<Target & { logs: string }>();

const interruption = new AbortController();
for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"]) process.on(signal, () => interruption.abort());

let passed = 0;
let failed = 0;
for (const [name, scenario] of Object.entries(scenarios)) {
  if (command.args.length > 0 && !command.args.includes(name)) continue;
  await runScenario(name, scenario).catch((error) => fail(name, error));
  if (interruption.signal.aborted) break;
}
console.log(`${passed} passed, ${failed} failed`);
process.exitCode = failed > 0 || interruption.signal.aborted ? 1 : 0;

async function runScenario(name: string, { needs, steps }: Scenario): Promise<void> {
  const failedBefore = failed;
  const namespace = new Namespace(options, interruption.signal);
  try {
    await namespace.create();
    console.log(`${name}, in the namespace ${namespace.name}`);
    if (needs !== undefined && (await namespace.run(`kubectl get ${needs} --ignore-not-found`)) === "") {
      if (command.args.includes(name) || forbidsSkips) throw new Error(`The cluster has no ${needs}.`);
      return console.log(`  skipped: the cluster has no ${needs}`);
    }
    let isBroken = false;
    for (const [title, step] of Object.entries(steps)) {
      if (isBroken) {
        fail(title, "not run");
        continue;
      }
      const beginMs = performance.now();
      try {
        await step(namespace);
        passed++;
        console.log(`  ok      ${title} (${Math.round((performance.now() - beginMs) / 1000)} s)`);
      } catch (error) {
        fail(title, error);
        // After a failed command or a timeout, the release is not in the state that the next step expects.
        isBroken = !(error instanceof AssertionError);
      }
    }
    if (failed > failedBefore) console.log(`  logs: ${await namespace.saveLogs(options.logs)}`);
  } finally {
    await namespace.delete();
  }
}

function fail(title: string, error: unknown): void {
  failed++;
  const message = error instanceof Error ? error.message : String(error);
  console.log(`  FAILED  ${title}\n${message.trimEnd().replace(/^/gm, "          ")}`);
}

/** To kubectl, an empty name means the current context. An unset shell variable yields one. */
function parseContext(text: string): string {
  if (text.trim() === "") throw new InvalidArgumentError('Name one from "kubectl config get-contexts".');
  return text;
}

function parseImage(text: string): Image {
  const [, repository, tag] = /^(\S+):([\w.-]+)$/.exec(text) ?? [];
  if (!repository || !tag) throw new InvalidArgumentError("It needs a tag, as in tailrace:latest.");
  return { repository, tag };
}
