/**
 * Writes docs/reference/client-api.md from the declarations of `tailrace/client`. `npm run generate` runs it.
 * Usage: node scripts/reference.mjs [folder to write docs/ into]
 */
import { mkdir, mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { buildConsole, root, run } from "./run.mjs";

/** The order of modules on the page. Unlisted modules come last. */
const order = [
  "connect",
  "stream",
  "new-record",
  "http2",
  "grpc",
  "certificates",
  "codec",
  "errors",
  "token",
  "resolver",
  "picker",
  "client",
];

const [output = root] = process.argv.slice(2);
const folder = await mkdtemp(join(tmpdir(), "tailrace-declarations-"));
try {
  await buildConsole();
  const { status, output: errors } = await run("tsc", [
    ...["-p", "tsconfig.build.json", "--emitDeclarationOnly", "--outDir", folder],
  ]);
  if (status !== 0) throw new Error(errors);
  const modules = exportsOf(await readFile(join(folder, "client", "index.d.ts"), "utf8"));
  modules.push(
    { module: "http2", names: ["http2"] },
    { module: "grpc", names: ["grpc"] },
    { module: "certificates", names: ["Certificates"] },
    { module: "push", names: ["pushHandler", "verifyPush", "Push", "PushOptions", "PushHandlerOptions"] },
    { module: "push-signature", names: ["SignatureOptions", "PushSecrets", "PushError"] },
  );
  const rank = ({ module }) => (order.includes(module) ? order.indexOf(module) : order.length);
  modules.sort((a, b) => rank(a) - rank(b) || (a.module < b.module ? -1 : 1));
  const sections = [];
  for (const { module, names } of modules) {
    const declarations = declarationsOf(await readFile(join(folder, "client", `${module}.d.ts`), "utf8"));
    for (const name of names) {
      const found = declarations.filter((declaration) => declaration.name === name);
      if (found.length === 0) throw new Error(`${module}.d.ts does not declare ${name}`);
      sections.push(sectionOf(name, found));
    }
  }
  await mkdir(join(output, "docs", "reference"), { recursive: true });
  await writeFile(join(output, "docs", "reference", "client-api.md"), pageOf(sections));
} finally {
  await rm(folder, { recursive: true });
}

/** The modules that `index.ts` exports from, each with its exported names. */
function exportsOf(index) {
  return [...index.matchAll(/export (?:type )?\{([^}]*)\} from "\.\/([\w-]+)\.ts";/g)].map(([, names, module]) => ({
    module,
    names: names.split(",").flatMap((name) => name.replace(/^\s*type\s/, "").trim() || []),
  }));
}

/** The exported declarations of a module: a comment, then lines until the brackets are closed. */
function declarationsOf(source) {
  const found = [];
  let comment = [];
  let code = [];
  for (const line of source.split("\n")) {
    if (code.length === 0 && /^(\/\*\*| \*)/.test(line)) {
      comment = line.startsWith("/**") ? [line] : [...comment, line];
      continue;
    }
    code.push(line);
    if (!isWhole(code)) continue;
    const [, name] = /^export (?:declare )?(?:interface|type|class|function|const) (\w+)/.exec(code[0]) ?? [];
    if (name) found.push({ name, comment: textOf(comment), code });
    comment = [];
    code = [];
  }
  return found;
}

function isWhole(code) {
  const text = code.join("\n").replace(/\/\*\*.*?\*\//gs, "");
  const depth = (text.match(/[{([]/g) ?? []).length - (text.match(/[})\]]/g) ?? []).length;
  const end = /\b(interface|class) /.test(code[0]) ? "}" : ";";
  return depth === 0 && (text.trimEnd().endsWith(end) || text.trim() === "");
}

/** The text of a comment, with its tags as a list. */
function textOf(comment) {
  const text = comment
    .join("\n")
    .replace(/^\/\*\* ?|\s*\*\/$/g, "")
    .replace(/^ \* ?/gm, "")
    .trim();
  const [prose = "", ...tags] = text.split(/^@/m);
  const items = tags.map((tag) => {
    const [, kind, what = "", rest = ""] = /^(\w+)\s+(\{[^}]*\}|[\w.]+)?\s*(.*)$/s.exec(tag) ?? [];
    const description = rest.replace(/\s*\n\s*/g, " ").trim();
    if (kind === "param") return `- \`${what}\`: ${description}`;
    if (kind === "throws") return `- throws \`${what.slice(1, -1)}\`${description && `: ${description}`}`;
    return `- ${kind}: ${what} ${description}`.trimEnd();
  });
  return [prose.trim(), items.join("\n")].filter(Boolean).join("\n\n");
}

function sectionOf(name, declarations) {
  const comments = declarations.map(({ comment }) => comment).filter(Boolean);
  const code = declarations.map((declaration) => withoutInternals(declaration.code).join("\n")).join("\n");
  const shown = code
    .replace(/^export (declare )?/gm, "")
    .replace(/^( {4})+/gm, (indent) => " ".repeat(indent.length / 2));
  return [`## ${name}`, ...comments, `\`\`\`ts\n${shown}\n\`\`\``].join("\n\n");
}

/** Leaves out private members, and undocumented constructors: applications don't call them. */
function withoutInternals(code) {
  return code.filter((line, i) => {
    const isDescribed = /\*\/\s*$/.test(code[i - 1] ?? "");
    return !/^\s+(#private;|private )/.test(line) && (isDescribed || !/^\s+constructor\(.*;$/.test(line));
  });
}

function pageOf(sections) {
  const intro = [
    "<!-- Generated by `npm run generate` from src/client. Don't edit. -->",
    "# Exports of the client",
    "Everything that `tailrace/client`, `tailrace/client/http2`, `tailrace/client/grpc` and `tailrace/client/push` export. `tailrace/client/page` has the codecs, `RequestError`, `offlineOutbox`, and a `connect` that returns a `PageClient`. [The TypeScript client](client.md) shows how to use it.",
  ];
  return `${[...intro, ...sections].join("\n\n")}\n`;
}
