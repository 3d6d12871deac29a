import { downloads } from "../tools/downloads.ts";
import { testExample } from "./support/example.ts";

const download = downloads.javaExample;
// These programs end before the JVM's optimizing compiler pays off.
const quickStart = "-XX:TieredStopAtLevel=1";

testExample({
  language: "Java",
  folder: "java",
  download,
  variables: { MAVEN_OPTS: `${quickStart} -Dmaven.repo.local=${download.path("repository")}` },
  program: `java ${quickStart} -cp 'target/classes:target/lib/*' Main`,
});
