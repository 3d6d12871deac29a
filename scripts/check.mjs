/**
 * `npm run check`: the static checks and, beside them, the quick unit tests. At the end it says whether uncommitted
 * changes need `npm run test:long`.
 */
import { staticChecks } from "./checks.mjs";
import { buildConsole, report, run, shortRunEnvironment } from "./run.mjs";

/** Folders whose bugs may show only in thousands of random runs. */
const riskyFolders = ["src/log", "src/raft", "src/gossip"];

await buildConsole();
await Promise.all([runSteps(staticChecks), runSteps([{ name: "layers and unit tests", findProblems: unitTests }])]);

const changed = await changedFolders();
if (changed.length > 0) {
  console.log(`Uncommitted changes in ${changed.join(", ")}: run \`npm run test:long\`, too, before you push.`);
}

async function runSteps(steps) {
  for (const { name, findProblems } of steps) {
    const begin = performance.now();
    const problems = await findProblems();
    report(problems === "", name, "", (performance.now() - begin) / 1000);
    if (problems === "") continue;
    console.error(problems.trimEnd());
    process.exitCode = 1;
  }
}

async function unitTests() {
  const files = ["./src", "./test/project/layers.quick.test.ts", "--path-ignore-patterns=**/*.slow.test.ts"];
  const flags = ["--parallel=2", "--no-isolate", "--only-failures"];
  const { status, output } = await run("bun", ["test", ...files, ...flags], { env: shortRunEnvironment });
  return status === 0 ? "" : output || `bun exited with ${status}`;
}

/** The risky folders with uncommitted changes outside tests. Without a Git checkout there are none. */
async function changedFolders() {
  const isChanged = async (folder) => {
    const paths = [folder, ":!*.test.ts", ":!*/testdata/*"];
    const { status, output } = await run("git", ["status", "--porcelain", "--", ...paths]);
    return status === 0 && output !== "";
  };
  const answers = await Promise.all(riskyFolders.map(isChanged));
  return riskyFolders.filter((_, i) => answers[i]);
}
