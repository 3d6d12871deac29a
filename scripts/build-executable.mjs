/**
 * `npm run build:executable -- [PLATFORM… | all]`: writes build/tailrace for this machine, or build/tailrace-PLATFORM
 * for each platform.
 */
import { buildExecutable, platforms } from "./executable.mjs";

const requested = process.argv.slice(2).flatMap((name) => (name === "all" ? platforms : name));
const unknown = requested.find((name) => !platforms.includes(name));
if (unknown !== undefined) {
  console.error(`Cannot build for ${unknown}: choose from ${platforms.join(", ")}, or all.`);
  process.exit(2);
}
for (const platform of requested.length > 0 ? requested : [undefined]) {
  const file = platform === undefined ? "build/tailrace" : `build/tailrace-${platform}`;
  await buildExecutable(file, platform);
  console.log(`Built ${file}`);
}
