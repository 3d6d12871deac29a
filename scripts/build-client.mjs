/**
 * `npm run build:client [-- FOLDER]`: writes the package `tailrace-client`, which has the client without the server, to
 * FOLDER/tailrace-client. FOLDER is build/ by default.
 */
import { cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join, posix, resolve } from "node:path";
import { root, run } from "./run.mjs";

/** The package's entry points, and their modules in src/. */
const entries = {
  ".": "client/index",
  "./page": "client/page",
  "./http2": "client/http2",
  "./grpc": "client/grpc",
  "./push": "client/push",
  "./ai": "client/ai/index",
  "./react": "client/react",
  "./resumable-stream": "client/resumable-stream",
  "./proto": "wire/proto",
};

/** The package has both formats, for tools that load only CommonJS. The keys are conditions of `exports`. */
const formats = {
  import: { folder: "esm", type: "module" },
  require: { folder: "cjs", type: "commonjs" },
};

const target = resolve(root, process.argv[2] ?? "build", "tailrace-client");
const staging = mkdtempSync(join(tmpdir(), "tailrace-client-"));
try {
  rmSync(target, { recursive: true, force: true });
  cpSync(join(root, "src"), join(staging, "src"), { recursive: true });
  // On Windows, other kinds of links need an administrator.
  symlinkSync(join(root, "node_modules"), join(staging, "node_modules"), "junction");
  await runStep("node", [join("scripts", "descriptors.mjs"), join(staging, "src", "wire", "gen")]);
  for (const format of Object.values(formats)) await compile(format);
  writeJson(join(target, "package.json"), manifest());
  cpSync(join(root, "LICENSE"), join(target, "LICENSE"));
  cpSync(join(root, "scripts", "client-readme.md"), join(target, "README.md"));
  console.log(`Built ${target}`);
} finally {
  rmSync(staging, { recursive: true });
}

async function compile({ folder, type }) {
  writeJson(join(staging, "package.json"), { type });
  writeJson(join(staging, "tsconfig.json"), {
    extends: join(root, "tsconfig.json"),
    compilerOptions: {
      noEmit: false,
      rootDir: "src",
      outDir: folder,
      declaration: true,
      verbatimModuleSyntax: type === "module",
    },
    include: [],
    files: Object.values(entries).map((entry) => `src/${entry}.ts`),
  });
  await runStep("tsc", ["-p", staging, "--checkers", "1"]);
  copyReached(folder, ".js");
  copyReached(folder, ".d.ts");
  // Bundlers read `sideEffects` from the nearest package.json.
  writeJson(join(target, folder, "package.json"), { type, sideEffects: false });
}

/** Copies the files that the entry points reach. The compiler also emits code for modules that only supply types. */
function copyReached(folder, extension) {
  const relativeImport = /(?<=(?:from |import\(|require\()")(\.\.?\/[^"]+)\.[jt]s(?=")/g;
  const modules = new Set(Object.values(entries));
  for (const module of modules) {
    const file = join(folder, module + extension);
    // The compiler leaves `.ts` in the imports of declarations.
    let code = readFileSync(join(staging, file), "utf8").replace(relativeImport, (_, imported) => {
      modules.add(posix.join(posix.dirname(module), imported));
      return `${imported}.js`;
    });
    if (extension === ".d.ts" && code.includes("[Symbol.asyncDispose]")) {
      code = `/// <reference lib="esnext.disposable" />\n${code}`;
    }
    mkdirSync(dirname(join(target, file)), { recursive: true });
    writeFileSync(join(target, file), code);
  }
}

function manifest() {
  const { version, keywords, repository, license, engines, dependencies, peerDependencies } = JSON.parse(
    readFileSync(join(root, "package.json"), "utf8"),
  );
  const versionsOf = (...names) => Object.fromEntries(names.map((name) => [name, dependencies[name]]));
  const peers = { ...versionsOf("@connectrpc/connect-node"), ...peerDependencies };
  const conditionsOf = (entry) => mapValues(formats, ({ folder }) => `./${folder}/${entry}.js`);
  const subpaths = Object.entries(entries).filter(([path]) => path !== ".");
  return {
    name: "tailrace-client",
    version,
    description: "The client of tailrace, a durable, replicated log: for browsers, functions and servers",
    keywords,
    repository,
    license,
    engines,
    sideEffects: false,
    exports: { ...mapValues(entries, conditionsOf), "./package.json": "./package.json" },
    // TypeScript 5 ignores `exports` with `module: commonjs`, and reads these two instead.
    main: conditionsOf(entries["."]).require,
    typesVersions: { "*": Object.fromEntries(subpaths.map(([path, entry]) => [path.slice(2), [`cjs/${entry}.d.ts`]])) },
    dependencies: versionsOf("@bufbuild/protobuf", "@connectrpc/connect"),
    peerDependencies: peers,
    peerDependenciesMeta: mapValues(peers, () => ({ optional: true })),
  };
}

function mapValues(object, map) {
  return Object.fromEntries(Object.entries(object).map(([key, value]) => [key, map(value)]));
}

function writeJson(file, value) {
  writeFileSync(file, `${JSON.stringify(value, null, 2)}\n`);
}

async function runStep(command, args) {
  const { status, output } = await run(command, args, { env: { GOGC: "400" } });
  if (status !== 0) throw new Error(`Cannot build tailrace-client: ${command} failed.\n${output}`);
}
