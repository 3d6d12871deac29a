import { testExample } from "./support/example.ts";

// These programs end before the JVM's optimizing compiler pays off.
const quickStart = "-XX:TieredStopAtLevel=1";
process.env["MAVEN_OPTS"] = `${process.env["MAVEN_OPTS"] ?? ""} ${quickStart}`;

testExample({
  language: "Java",
  folder: "java",
  tools: ["java", "javac", "mvn"],
  program: `java ${quickStart} -cp 'target/classes:target/lib/*' Main`,
});
