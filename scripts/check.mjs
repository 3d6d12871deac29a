/**
 * `npm run check`: the static checks and the unit tests. Stops at the first failure, and prints it. At the end it
 * says whether uncommitted changes need `npm run test:long`.
 */
import { staticChecks } from "./checks.mjs";
import { buildConsole, report, run, testTimeout } from "./run.mjs";

/** Folders whose bugs may show only in thousands of random runs. */
const riskyFolders = ["src/log", "src/raft", "src/gossip"];

const steps = [...staticChecks, { name: "layers and unit tests", findProblems: unitTests }];

await buildConsole();
for (const { name, findProblems } of steps) {
  const begin = performance.now();
  const problems = await findProblems();
  report(problems === "", name, "", (performance.now() - begin) / 1000);
  if (problems !== "") {
    console.error(problems.trimEnd());
    process.exit(1);
  }
}

const changed = await changedFolders();
if (changed.length > 0) {
  console.log(`Uncommitted changes in ${changed.join(", ")}: run \`npm run test:long\`, too, before you push.`);
}

async function unitTests() {
  const { status, output } = await run("bun", ["test", "./src", "./test/project/layers.test.ts", testTimeout]);
  return status === 0 ? "" : output;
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
