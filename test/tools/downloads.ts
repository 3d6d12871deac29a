/**
 * The recipes of all downloads.
 * @module
 */
import { spawnSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { fileURLToPath } from "node:url";
import { Download } from "./download.ts";

const root = fileURLToPath(new URL("../../", import.meta.url));
const { dependencies, devDependencies } = JSON.parse(fs.readFileSync(path.join(root, "package.json"), "utf8"));
const npmFlags = "--prefix . --ignore-scripts --no-audit --no-fund";

/** The client's types must also work with this version. */
export const olderTypeScript = "5.9.3";

/** Versions of the AI SDK that are installed outside the checkout. Only a long test needs the newest. */
export const aiSdks = {
  pinned: new Download("ai-sdks", {
    what: "the AI SDK in the versions 5, 6 and 7.1.27",
    needs: ["npm"],
    script: `npm install ${npmFlags} ai5@npm:ai@5.0.299 ai6@npm:ai@6.0.347 ai@7.1.27`,
  }),
  newest: new Download("ai-newest", {
    what: "today's newest AI SDK (only with --long)",
    needs: ["npm"],
    files: { day: new Date().toISOString().slice(0, 10) },
    script: `npm install ${npmFlags} ai@latest`,
  }),
};

/** For the system tests and the conformance suites. */
export const downloads = {
  programs: new Download("programs", {
    what: "Helm, rclone, MinIO, SeaweedFS, grpcurl and actionlint, from conda-forge",
    needs: ["micromamba"],
    script:
      'micromamba create -y -q -p "$PWD/env" -c conda-forge ' +
      "kubernetes-helm rclone minio-server=2025.01.20.14.49.07 seaweedfs=4.18 grpcurl actionlint",
  }),
  grpcio: pythonEnvironment("grpcio", [
    "grpcio==1.86.1",
    "grpcio-health-checking==1.86.1",
    "grpcio-reflection==1.86.1",
    "protobuf==7.37.1",
  ]),
  durableStreams: pythonEnvironment("durable-streams", ["durable-streams==0.1.0", "httpx==0.29.0"]),
  pyJwt: pythonEnvironment("pyjwt", ["pyjwt==2.16.0", "cryptography==51.0.1"]),
  python: new Download("python", {
    what: "the packages for the Python client's checks and example, and the wheels that installing it needs",
    needs: ["python3"],
    files: {
      "requirements.txt": read("clients/python/tests/requirements.txt"),
      "example.txt": read("examples/fastapi-chat/requirements.txt"),
    },
    script:
      "python3 -m venv . && bin/pip install -q -r requirements.txt -r example.txt mypy==2.5.0 ruff==0.17.9 uv==0.14.1 && " +
      "bin/pip download -q -d wheels hatchling==1.33.0 httpx==0.29.0 pyjwt==2.16.0 cryptography==51.0.1",
  }),
  kubernetesSchemas: pythonEnvironment("kubernetes-validate", ["kubernetes-validate==1.37.0"]),
  npmPackages: new Download("npm-packages", {
    what: "an npm cache with the package's dependencies and TypeScript 5",
    needs: ["npm"],
    files: { "package.json": JSON.stringify({ dependencies: { ...dependencies, typescript: olderTypeScript } }) },
    script: `npm install ${npmFlags} --cache cache && rm -r node_modules`,
  }),
  aiSdks: aiSdks.pinned,
  aiProviders: new Download("ai-providers", {
    what: "the AI SDK's providers for OpenAI, Anthropic, Google and compatible services",
    needs: ["npm"],
    script:
      `npm install ${npmFlags} @ai-sdk/openai-compatible@3.0.112 @ai-sdk/openai@4.0.145 ` +
      "@ai-sdk/anthropic@4.0.129 @ai-sdk/google@4.0.150 zod@4.7.4",
  }),
  goExample: new Download("go-example", {
    what: "the Go modules of examples/go",
    needs: ["go"],
    files: filesIn("examples/go", ["go.mod", "go.sum"]),
    script:
      'export GOMODCACHE="$PWD/modules" GOFLAGS=-modcacherw && go mod download && ' +
      `mkdir guide && cd guide && go mod init guide && ${read("docs/guide/grpc.md")
        .match(/^go get .*/gm)
        ?.join(" && ")}`,
  }),
  outboxExample: new Download("outbox-example", {
    what: "the npm packages of examples/outbox",
    needs: ["npm"],
    files: filesIn("examples/outbox", ["package.json"]),
    script: `npm install ${npmFlags}`,
  }),
  pythonExample: new Download("python-example", {
    what: "the Python packages of examples/python-grpc",
    needs: ["python3"],
    files: filesIn("examples/python-grpc", ["requirements.txt"]),
    script: "python3 -m venv env && env/bin/python -m pip download -q -d wheels -r requirements.txt && rm -r env",
  }),
  conformance: new Download("conformance", {
    what: "h2spec and Connect's conformance suite, built with Go",
    needs: ["go"],
    files: filesIn("test/conformance", ["go.mod", "go.sum"]),
    script: 'GOBIN="$PWD" go install tool',
  }),
};

export const nextJs = new Download("next", {
  what: "Next.js (only with --long)",
  needs: ["npm"],
  files: {
    "package.json": JSON.stringify({
      dependencies: { next: "16.5.3", react: devDependencies.react, "react-dom": devDependencies["react-dom"] },
    }),
  },
  script: `npm install ${npmFlags}`,
});

export const javaExample = new Download("java-example", {
  what: "the Maven artifacts of examples/java (only with --long)",
  needs: ["mvn", "javac"],
  files: filesIn("examples/java", ["pom.xml"]),
  script: 'mvn -q -B "-Dmaven.repo.local=$PWD/repository" dependency:copy-dependencies compile && rm -r target',
});

/** Only a long test needs it. Compiler optimizations are off, and the build still takes minutes. */
export const collector = new Download("collector", {
  what: "the OpenTelemetry Collector, built with Go (only with --long)",
  needs: ["go"],
  files: filesIn("test/observability/trace/collector", ["go.mod", "go.sum", "main.go"]),
  script: 'CGO_ENABLED=0 go build -gcflags="all=-N -l" -ldflags="-s -w" -o otelcol .',
});

/** The packages that an earlier commit needs to run. Undefined if the checkout's history lacks the commit. */
export function dependenciesAt(commit: string): Download | undefined {
  const files: Record<string, string> = {};
  for (const name of ["package.json", "package-lock.json"]) {
    const { status, stdout } = spawnSync("git", ["show", `${commit}:${name}`], { cwd: root, encoding: "utf8" });
    if (status !== 0) return undefined;
    files[name] = stdout;
  }
  const what = `the npm packages that commit ${commit} depends on`;
  return new Download("released", { what, needs: ["npm"], files, script: `npm ci --omit=dev ${npmFlags}` });
}

/** Its interpreter is `bin/python`. */
function pythonEnvironment(name: string, packages: readonly string[]): Download {
  const script = `python3 -m venv . && bin/python -m pip install -q ${packages.join(" ")}`;
  return new Download(name, { what: `the Python package ${name}`, needs: ["python3"], script });
}

function filesIn(folder: string, names: readonly string[]): Record<string, string> {
  return Object.fromEntries(names.map((name) => [name, read(`${folder}/${name}`)]));
}

function read(file: string): string {
  return fs.readFileSync(path.join(root, file), "utf8");
}
