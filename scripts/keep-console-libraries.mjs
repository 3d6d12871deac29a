/**
 * For deploy/Dockerfile: makes the console's libraries dependencies in package.json and package-lock.json. An install
 * without development dependencies then has all that the executable's build needs, and none of the large tools.
 */
import { readFileSync, writeFileSync } from "node:fs";

const libraries = ["@connectrpc/connect-web", "jsonc-parser", "lucide-preact", "preact", "uplot"];

for (const file of ["package.json", "package-lock.json"]) {
  const json = JSON.parse(readFileSync(file, "utf8"));
  const { dependencies, devDependencies } = json.packages?.[""] ?? json;
  for (const name of libraries) {
    dependencies[name] = devDependencies[name];
    delete devDependencies[name];
  }
  writeFileSync(file, JSON.stringify(json));
}
