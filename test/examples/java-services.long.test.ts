/** The Java example generates only LogService. Its buf.gen.yaml says how to get the other services. */
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { root } from "../support/doc-pages.ts";
import { PageShell } from "../support/page-shell.ts";
import { needs } from "../support/skip.ts";
import { needsPrograms } from "../support/tools.ts";
import { javaExample } from "../tools/downloads.ts";

const options = { timeout: 300_000, ...needs(javaExample), ...needsPrograms("mvn", "javac") };

test("the Java code of all services compiles", options, () => {
  const shell = new PageShell();
  for (const part of ["proto/tailrace/v1", "examples/java/pom.xml", "examples/java/buf.gen.yaml"])
    fs.cpSync(path.join(root, part), path.join(shell.folder, part), { recursive: true });
  shell.write("examples/java/buf.gen.yaml", shell.read("examples/java/buf.gen.yaml").replace(/ *types: .*/, ""));
  shell.env["MAVEN_OPTS"] = `-Dmaven.repo.local=${javaExample.path("repository")}`;
  shell.env["PATH"] = `${root}/node_modules/.bin:${shell.env["PATH"]}`;
  shell.sh("cd examples/java && mvn -q dependency:copy-dependencies && chmod +x target/lib/*.exe && buf generate");
  shell.sh("cd examples/java && mvn -q compile && test -f target/classes/com/tailrace/v1/ConsumerServiceGrpc.class");
});
