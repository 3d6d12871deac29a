/**
 * The layers, as a table: what each part of src/ may import, and which parts may do I/O or read the clock. Imports form
 * no circle. Tests beside the sources and files in testdata/ folders are exempt, and only they may import a test.
 */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { describe, test } from "node:test";
import { fileURLToPath } from "node:url";

interface Layer {
  /** A folder or a file below src/. A file belongs to the layer with the longest matching prefix. */
  readonly part: string;
  /** The other parts that it may import. `all` is for the composition root. */
  readonly imports: readonly string[] | "all";
  /** Parts from which it may import only types, so their behaviour must be passed in. */
  readonly typesOf?: readonly string[];
  /** Packages, and modules of the runtime, that it may import. */
  readonly packages?: readonly string[];
  /** Whether it may read the clock, set timers and draw random numbers directly. */
  readonly touchesWorld?: true;
}

const layers: readonly Layer[] = [
  { part: "base", imports: [] },
  { part: "base/backoff.ts", imports: [], touchesWorld: true },
  { part: "model", imports: ["base"] },
  { part: "host", imports: ["model", "base"], packages: ["node:*"], touchesWorld: true },
  { part: "http", imports: ["http/http2", "model", "base"], typesOf: ["host"], packages: ["node:*"] },
  { part: "wire", imports: ["model", "base"], packages: ["@bufbuild/protobuf", "node:buffer"] },
  { part: "http/http2", imports: ["base"] },
  { part: "access", imports: ["model", "base"], typesOf: ["host"], packages: ["jose", "node:*"] },
  { part: "certs/identity", imports: [] },
  { part: "certs", imports: ["certs/identity", "base"], packages: ["@peculiar/x509", "reflect-metadata"] },
  { part: "log", imports: ["model", "base"], typesOf: ["host"] },
  // Its sampler draws random numbers.
  {
    part: "trace",
    imports: ["model", "base"],
    typesOf: ["host"],
    packages: ["@opentelemetry/*", "pino"],
    touchesWorld: true,
  },
  {
    // It checks the folder of a stopped node, so it also reads what the layers above the log have stored.
    part: "offline/check",
    imports: ["replica", "log", "host", "catalogue", "wire", "model", "base"],
    packages: ["node:path"],
  },
  { part: "metrics", imports: [], packages: ["prom-client"] },
  {
    part: "catalogue",
    imports: ["access", "log", "wire", "model", "base"],
    typesOf: ["host"],
    packages: ["@bufbuild/protobuf"],
  },
  { part: "raft", imports: ["model", "base"] },
  { part: "gossip", imports: ["model", "base"] },
  {
    part: "placement",
    imports: ["membership", "stream", "replica", "raft", "catalogue", "wire", "model", "base"],
    typesOf: ["host"],
    packages: ["pino"],
  },
  { part: "replica", imports: ["raft", "log", "wire", "model", "base"], typesOf: ["host"], packages: ["node:zlib"] },
  {
    part: "membership",
    imports: ["stream", "replica", "raft", "gossip", "wire", "model", "base"],
    typesOf: ["host", "log"],
    packages: ["pino"],
  },
  {
    part: "stream",
    imports: ["replica", "catalogue", "wire", "model", "base"],
    typesOf: ["host", "log"],
    packages: ["node:crypto"],
  },
  {
    part: "consumer",
    imports: ["stream", "replica", "catalogue", "wire", "model", "base"],
    typesOf: ["host"],
    packages: ["@bufbuild/protobuf", "node:crypto"],
  },
  {
    part: "push",
    imports: ["consumer", "stream", "replica", "catalogue", "wire", "model", "base"],
    typesOf: ["host"],
    packages: ["@bufbuild/protobuf", "node:crypto"],
  },
  {
    part: "push/outbound",
    imports: ["model", "base"],
    typesOf: ["push", "host"],
    packages: ["node:crypto", "node:net", "node:tls"],
  },
  {
    part: "routing",
    imports: ["access", "stream", "replica", "catalogue", "wire", "model", "base"],
    typesOf: ["host"],
    packages: ["@bufbuild/protobuf", "node:events"],
  },
  {
    part: "protocol",
    imports: ["routing", "wire", "model", "base"],
    typesOf: ["host", "http"],
    packages: ["@bufbuild/protobuf", "@connectrpc/*", "pino", "node:*"],
  },
  {
    part: "server/service",
    imports: [
      "metrics",
      "push",
      "consumer",
      "protocol",
      "routing",
      "http",
      "access",
      "certs/identity",
      "stream",
      "replica",
      "wire",
      "model",
      "base",
    ],
    typesOf: ["host", "archive/live"],
    packages: ["hono/utils/cookie", "@bufbuild/protobuf", "@connectrpc/*", "prom-client", "pino", "node:*"],
  },
  {
    part: "server/service/archive",
    imports: ["archive/live", "archive", "routing", "stream", "log", "host", "wire", "model", "base"],
    typesOf: ["server/service"],
    packages: ["@bufbuild/protobuf", "pino", "node:path"],
  },
  {
    // Operations know neither HTTP nor Connect.
    part: "server/service/operations",
    imports: [
      "push/outbound",
      "push",
      "consumer",
      "server/service",
      "routing",
      "access",
      "certs/identity",
      "stream",
      "replica",
      "catalogue",
      "wire",
      "model",
      "base",
    ],
    typesOf: ["host"],
    packages: ["@bufbuild/protobuf", "prom-client", "node:crypto"],
  },
  {
    part: "server/front",
    imports: [
      "server/service/operations",
      "server/service",
      "protocol",
      "routing",
      "http",
      "access",
      "wire",
      "model",
      "base",
    ],
    typesOf: ["host", "stream"],
    packages: ["hono/utils/cookie", "@bufbuild/protobuf", "@connectrpc/*", "prom-client", "node:*"],
  },
  {
    part: "server/api",
    imports: [
      "server/front",
      "server/service",
      "protocol",
      "routing",
      "http",
      "stream",
      "catalogue",
      "wire",
      "model",
      "base",
    ],
    typesOf: ["consumer", "host", "access"],
    packages: ["hono", "@hono/node-server", "@connectrpc/*", "prom-client", "pino"],
  },
  {
    part: "peer",
    imports: [
      "protocol",
      "routing",
      "http",
      "access",
      "stream",
      "membership",
      "replica",
      "certs/identity",
      "catalogue",
      "wire",
      "model",
      "base",
    ],
    typesOf: ["host", "raft", "gossip"],
    packages: ["hono", "@hono/node-server", "@bufbuild/protobuf", "@connectrpc/*", "pino", "node:*"],
  },
  {
    part: "cluster",
    imports: [
      "metrics",
      "http",
      "access",
      "routing",
      "peer",
      "stream",
      "replica",
      "membership",
      "placement",
      "raft",
      "log",
      "host",
      "catalogue",
      "wire",
      "model",
      "base",
    ],
    typesOf: ["gossip"],
    packages: ["pino", "prom-client", "@connectrpc/connect"],
  },
  {
    // It works on the responses of the API alone, so any client can show it.
    part: "cluster/diagnosis",
    imports: ["wire", "model", "base"],
    packages: ["@bufbuild/protobuf"],
  },
  {
    part: "client",
    imports: ["access", "wire", "model", "base/backoff.ts", "base"],
    packages: ["@bufbuild/protobuf", "@connectrpc/connect"],
    touchesWorld: true,
  },
  {
    part: "client/ai",
    imports: ["client", "wire", "model", "base"],
    packages: ["ai", "@connectrpc/connect"],
    touchesWorld: true,
  },
  { part: "client/react.ts", imports: ["client"], packages: ["react"], touchesWorld: true },
  { part: "client/transport/http2-post.ts", imports: ["client", "base"], typesOf: ["http"], packages: ["node:*"] },
  { part: "client/transport/certificates.ts", imports: ["base"], packages: ["node:*"] },
  { part: "client/transport/open-calls.ts", imports: ["host"] },
  {
    part: "client/http2.ts",
    imports: [
      "client/transport/certificates.ts",
      "client/transport/open-calls.ts",
      "client/transport/http2-post.ts",
      "client",
      "http",
      "host",
    ],
    packages: ["node:*"],
  },
  {
    part: "client/transport/grpc-connection.ts",
    imports: ["client", "host", "base"],
    typesOf: ["client/transport/certificates.ts"],
    packages: ["node:*"],
    touchesWorld: true,
  },
  {
    part: "client/grpc.ts",
    imports: [
      "client/transport/certificates.ts",
      "client/transport/open-calls.ts",
      "client/transport/grpc-connection.ts",
      "client",
    ],
    packages: ["@connectrpc/connect", "@connectrpc/connect-node"],
  },
  {
    // It runs in the browser, and knows a node only by its public API.
    part: "console",
    imports: ["cluster/diagnosis", "client", "certs/identity", "wire", "model", "base"],
    packages: ["preact", "lucide-preact", "uplot", "jsonc-parser", "@bufbuild/protobuf", "@connectrpc/*"],
    touchesWorld: true,
  },
  {
    part: "archive",
    imports: ["log", "host", "wire", "model", "base/backoff.ts", "base"],
    packages: ["aws4fetch", "@aws-sdk/*", "@smithy/*", "node:*"],
    touchesWorld: true,
  },
  {
    // The simulator runs it, so it takes its clock and its store as arguments.
    part: "archive/live",
    imports: ["archive", "stream", "replica", "log", "host", "wire", "model", "base"],
  },
  {
    part: "offline",
    imports: [
      "offline/check",
      "access",
      "catalogue",
      "membership",
      "consumer",
      "stream",
      "replica",
      "log",
      "host",
      "wire",
      "model",
      "base",
    ],
    packages: ["node:path"],
  },
  {
    part: "backup",
    imports: [
      "offline",
      "offline/check",
      "archive",
      "client",
      "consumer",
      "log",
      "host",
      "wire",
      "model",
      "base/backoff.ts",
      "base",
    ],
    packages: ["@connectrpc/connect", "node:crypto", "node:path"],
    touchesWorld: true,
  },
  {
    part: "cli",
    imports: [
      "backup",
      "offline",
      "cluster/diagnosis",
      "archive",
      "cli/serve",
      "cli/settings",
      "cli/doctor",
      "cli/offline",
      "cli/backup",
      "cli/debug",
      "cli/top",
      "access",
      "client",
      "client/transport/http2-post.ts",
      "http",
      "certs",
      "certs/identity",
      "host",
      "wire",
      "model",
      "base",
    ],
    packages: [
      "commander",
      "cli-progress",
      "reflect-metadata",
      "@bufbuild/protobuf",
      "@connectrpc/*",
      "pino",
      "pino-pretty",
      "node:*",
    ],
    touchesWorld: true,
  },
  {
    part: "cli/serve",
    imports: ["node.ts", "access", "cli", "cli/settings", "client", "host", "wire", "model", "base"],
    packages: ["commander", "pino", "pino-pretty", "node:*"],
    touchesWorld: true,
  },
  {
    part: "cli/settings",
    imports: ["cli", "access", "host", "model", "base"],
    packages: ["commander", "yaml", "node:*"],
    touchesWorld: true,
  },
  {
    // The doctor runs the startup checks, so it imports the parts that implement them.
    part: "cli/doctor",
    imports: [
      "archive",
      "node",
      "cli/serve",
      "cli/settings",
      "cli",
      "server/api",
      "server/service",
      "peer",
      "http",
      "log",
      "host",
      "model",
      "base",
    ],
    typesOf: ["node.ts"],
    packages: ["commander", "pino", "prom-client", "node:*"],
    touchesWorld: true,
  },
  {
    part: "cli/backup",
    imports: [
      "backup",
      "offline/check",
      "archive",
      "cli",
      "cli/offline",
      "cli/settings",
      "client",
      "host",
      "wire",
      "model",
      "base",
    ],
    packages: ["commander", "node:*"],
    touchesWorld: true,
  },
  {
    part: "cli/debug",
    imports: ["cluster/diagnosis", "cli", "client", "wire", "model", "base"],
    packages: ["@bufbuild/protobuf", "@connectrpc/connect", "commander", "modern-tar", "node:*"],
    touchesWorld: true,
  },
  {
    part: "cli/top",
    imports: ["cluster/diagnosis", "cli", "cli/debug", "client", "wire", "base"],
    packages: ["@connectrpc/connect", "commander", "node:*"],
    touchesWorld: true,
  },
  {
    part: "cli/offline",
    imports: ["offline", "offline/check", "cli", "cli/settings", "log", "host", "wire", "model", "base"],
    packages: ["commander", "node:*"],
  },
  {
    part: "sim",
    imports: "all",
    packages: ["@bufbuild/protobuf", "@connectrpc/connect", "commander", "pino", "node:*"],
    touchesWorld: true,
  },
  { part: "sim/history", imports: ["base"] },
  { part: "node", imports: "all", packages: ["@bufbuild/protobuf", "hono", "pino", "prom-client", "node:*"] },
  { part: "node.ts", imports: ["node"] },
];

const world = /\b(?:Date\.now|new Date\(\)|(?:performance\.now|setTimeout|setInterval|setImmediate|Math\.random)\b)/;

/** Direct uses of the machine, which bypass the `Host`. */
const machine = new RegExp(
  [
    /\b(?:systemClock|systemRandom|systemHost|(?<!#)randomFraction|nodeDisk|readOnlyDisk|lockFolder)\b/,
    /import \{[^}]*\} from "[./]*host\/(?:addresses|file-system|memory-limit|name-lookup)\.ts/,
    /"node:(?:fs|os|timers)\b|\bnet\.(?:connect|createServer)\(|\brandom(?:Bytes|Int|UUID)\b|getRandomValues/,
  ]
    .map(({ source }) => source)
    .join("|"),
);

/** The parts that run outside a node, a repair and a restore, or that a `Host` itself uses. */
const outsideHost = /^(?:host|cli|client|console|sim|certs|archive)\/(?!live\/)|^node\/host\.ts$/;

/** Files that the simulator of the whole node doesn't run with the machine. */
const withoutHost = [
  // Reads the file of --jwt-keys.
  "access/key-set-source.ts",
  // Only clients make such ids.
  "model/throwaway-id.ts",
  // Opens a folder for the commands that change nothing.
  "offline/check/open-folder.ts",
  "offline/node-id.ts",
];

interface Import {
  readonly from: string;
  readonly typesOnly: boolean;
}

const source = fileURLToPath(new URL("../../src/", import.meta.url));
const files = fs
  .readdirSync(source, { recursive: true, encoding: "utf8" })
  .map((file) => file.split(path.sep).join("/"))
  .filter((file) => /\.tsx?$/.test(file))
  .sort();
const isFree = (file: string) => file.endsWith(".test.ts") || file.split("/").includes("testdata");
const read = (file: string) => withoutComments(fs.readFileSync(path.join(source, file), "utf8"));

describe("layers", () => {
  test("every source file belongs to a layer", () => {
    assert.ok(files.length > 0);
    assert.deepEqual(
      files.filter((file) => layerOf(file) === undefined),
      [],
    );
  });

  test("architecture.md shows every folder, and no other", () => {
    const page = fs.readFileSync(path.join(source, "../docs/internals/architecture.md"), "utf8");
    const [, picture = ""] = page.split("```");
    const cells = [...page.matchAll(/^\| `src\/([\w/-]+)\/` \| (.*)/gm)];
    const listed = [
      ...[...picture.matchAll(/(\w+)\/(?!\w)/g)].map(([, folder]) => folder),
      ...cells.flatMap(([, top, cell = ""]) => [...cell.matchAll(/`([\w-]+)\/`/g)].map(([, sub]) => `${top}/${sub}`)),
    ];
    const own = files.filter((file) => file.includes("/") && !isFree(file) && !file.startsWith("wire/gen/"));
    assert.deepEqual(
      listed.sort(),
      [...new Set(own.flatMap((file) => [file.split("/")[0], path.posix.dirname(file)]))].sort(),
    );
  });

  test("no files import each other in a circle, not even for types", () => {
    assert.deepEqual(circlesIn(importGraph((file) => file)), []);
  });

  test("no folders import each other in a circle, not even for types", () => {
    assert.deepEqual(circlesIn(importGraph(folderOf)), []);
  });

  for (const layer of layers) {
    test(`${layer.part} imports only what is below it`, () => {
      assert.deepEqual(
        sourcesOf(layer).flatMap((file) =>
          importsOf(read(file))
            .map((imported) => violation(file, layer, imported))
            .filter((why) => why !== undefined),
        ),
        [],
      );
    });
  }

  test("a node, a repair and a restore get their clock, randomness, disk and sockets from their host", () => {
    const inside = files.filter((file) => !isFree(file) && !outsideHost.test(file));
    assert.deepEqual(
      inside.filter((file) => machine.test(read(file))),
      withoutHost,
    );
  });

  for (const layer of layers.filter(({ touchesWorld }) => touchesWorld === undefined)) {
    test(`${layer.part} is given clock, timers and randomness`, () => {
      assert.deepEqual(
        sourcesOf(layer).filter((file) => world.test(read(file))),
        [],
      );
    });
  }
});

describe("the test itself", () => {
  const cases = [
    { text: 'import { a } from "./b.ts";', imports: [{ from: "./b.ts", typesOnly: false }] },
    { text: 'import type { A } from "./b.ts";', imports: [{ from: "./b.ts", typesOnly: true }] },
    { text: 'import {\n  a,\n  type B,\n} from "../b.ts";', imports: [{ from: "../b.ts", typesOnly: false }] },
    { text: 'import "./b.ts";', imports: [{ from: "./b.ts", typesOnly: false }] },
    { text: 'export { a } from "./b.ts";', imports: [{ from: "./b.ts", typesOnly: false }] },
    { text: 'export type { A } from "./b.ts";', imports: [{ from: "./b.ts", typesOnly: true }] },
    { text: 'const b = await import("node:fs");', imports: [{ from: "node:fs", typesOnly: false }] },
    { text: '// import { a } from "./b.ts";\n/* import "./c.ts"; */', imports: [] },
  ];
  for (const { text, imports } of cases) {
    test(`finds what is imported by ${JSON.stringify(text)}`, () => {
      assert.deepEqual(importsOf(withoutComments(text)), imports);
    });
  }

  test("finds a circle, and takes two ways to one module for none", () => {
    const graph = (edges: Record<string, string[]>) => new Map(Object.entries(edges));
    assert.deepEqual(circlesIn(graph({ a: ["b"], b: ["c"], c: ["d", "e"], d: ["b"] })), ["b → c → d → b"]);
    assert.deepEqual(circlesIn(graph({ a: ["b", "c"], b: ["d"], c: ["d"] })), []);
  });

  test("follows imports of values and of types, between files and between folders", () => {
    assert.ok(
      importGraph((file) => file)
        .get("raft/step.ts")
        ?.includes("raft/inputs.ts"),
    );
    assert.ok(importGraph(folderOf).get("replica")?.includes("raft"));
  });

  const importCases = [
    { file: "log/x.ts", from: "../host/disk.ts", typesOnly: true, ok: true },
    { file: "log/x.ts", from: "../host/node-disk.ts", typesOnly: false, ok: false },
    { file: "log/x.ts", from: "../stream/types.ts", typesOnly: true, ok: false },
    { file: "log/x.ts", from: "node:fs", typesOnly: false, ok: false },
    { file: "log/x.ts", from: "../base/backoff.ts", typesOnly: false, ok: false },
    { file: "archive/x.ts", from: "../client/common/retry.ts", typesOnly: false, ok: false },
    { file: "base/x.ts", from: "./x.test.ts", typesOnly: false, ok: false },
    { file: "cli/read/read.ts", from: "../../node.ts", typesOnly: false, ok: false },
    { file: "cli/serve/serve.ts", from: "../../node.ts", typesOnly: false, ok: true },
    { file: "node/x.ts", from: "../sim/storage/disk.ts", typesOnly: false, ok: false },
    { file: "node/x.ts", from: "../sim/history/check.ts", typesOnly: false, ok: false },
    { file: "sim/x.ts", from: "./history/check.ts", typesOnly: false, ok: true },
    { file: "sim/history/x.ts", from: "../storage/disk.ts", typesOnly: false, ok: false },
    { file: "server/api/x.ts", from: "@connectrpc/connect/protocol", typesOnly: false, ok: true },
    { file: "server/service/operations/x.ts", from: "@connectrpc/connect", typesOnly: true, ok: false },
    { file: "server/service/operations/x.ts", from: "../../../http/exchange.ts", typesOnly: true, ok: false },
  ];
  for (const { file, ok, ...imported } of importCases) {
    test(`${ok ? "lets" : "does not let"} ${file} import ${imported.from}`, () => {
      const layer = layerOf(file);
      assert.ok(layer);
      assert.equal(violation(file, layer, imported) === undefined, ok);
    });
  }
});

function layerOf(file: string): Layer | undefined {
  return layers
    .filter(({ part }) => file === part || file.startsWith(`${part}/`) || file.startsWith(`${part}.`))
    .sort((one, other) => other.part.length - one.part.length)[0];
}

function sourcesOf(layer: Layer): string[] {
  return files.filter((file) => layerOf(file) === layer && !isFree(file));
}

/** Why `file` may not have this import. Undefined if the import is allowed. */
function violation(file: string, layer: Layer, { from, typesOnly }: Import): string | undefined {
  const why = `src/${file} imports ${from}`;
  if (!from.startsWith(".")) {
    return layer.packages?.some((allowed) => isOf(allowed, from)) ? undefined : why;
  }
  const target = targetOf(file, from);
  const targetLayer = layerOf(target);
  if (targetLayer === undefined || isFree(target)) return why;
  if (targetLayer === layer) return undefined;
  if (layer.imports === "all") return isOf("sim", targetLayer.part) && layer.part !== "sim" ? why : undefined;
  if (layer.imports.includes(targetLayer.part)) return undefined;
  return typesOnly && layer.typesOf?.includes(targetLayer.part) ? undefined : why;
}

function targetOf(file: string, from: string): string {
  return path.posix.join(path.posix.dirname(file), from);
}

/** A subfolder is a folder of its own. So is a file directly in src/, which is an entry of the package. */
function folderOf(file: string): string {
  return file.includes("/") ? path.posix.dirname(file) : file;
}

/** The other units that each unit imports. */
function importGraph(unitOf: (file: string) => string): Map<string, string[]> {
  const graph = new Map<string, string[]>();
  for (const file of files.filter((file) => !isFree(file))) {
    const unit = unitOf(file);
    const imported = importsOf(read(file))
      .filter(({ from }) => from.startsWith("."))
      .map(({ from }) => unitOf(targetOf(file, from)))
      .filter((other) => other !== unit);
    graph.set(unit, [...new Set([...(graph.get(unit) ?? []), ...imported])]);
  }
  return graph;
}

/** Searches depth first, and returns a circle for each import that leads back into the current path. */
function circlesIn(graph: ReadonlyMap<string, readonly string[]>): string[] {
  const circles: string[] = [];
  const visited = new Set<string>();
  const visit = (unit: string, trail: readonly string[]) => {
    if (trail.includes(unit)) circles.push([...trail.slice(trail.indexOf(unit)), unit].join(" → "));
    if (visited.has(unit)) return;
    visited.add(unit);
    for (const next of graph.get(unit) ?? []) visit(next, [...trail, unit]);
  };
  for (const unit of graph.keys()) visit(unit, []);
  return circles;
}

function isOf(allowed: string, from: string): boolean {
  if (allowed.endsWith("*")) return from.startsWith(allowed.slice(0, -1));
  return from === allowed || from.startsWith(`${allowed}/`);
}

function withoutComments(text: string): string {
  return text.replace(/\/\*[\s\S]*?\*\/|(?<=^|\s)\/\/.*$/gm, "");
}

function importsOf(text: string): Import[] {
  const statement = /^\s*(?:import|export)\s+(type\s+)?(?:[\w*\s{},$]*?\sfrom\s+)?"([^"]+)"/gm;
  const call = /\bimport\("([^"]+)"\)/g;
  return [
    ...[...text.matchAll(statement)].map(([, type, from = ""]) => ({ from, typesOnly: type !== undefined })),
    ...[...text.matchAll(call)].map(([, from = ""]) => ({ from, typesOnly: false })),
  ];
}
