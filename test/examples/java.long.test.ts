import { after } from "node:test";
import { separateHosts } from "../cluster/support/hosts.ts";
import { javaExample as download } from "../tools/downloads.ts";
import { testExample } from "./support/example.ts";

// These programs end before the JVM's optimizing compiler pays off.
const quickStart = "-XX:TieredStopAtLevel=1";

// Netty prints a warning if it finds no interface with a hardware address. The network of the hosts adds one.
const hosts = await separateHosts();
after(() => hosts.close());

testExample({
  language: "Java",
  folder: "java",
  download,
  variables: { MAVEN_OPTS: `${quickStart} -Dmaven.repo.local=${download.path("repository")}` },
  program: `java ${quickStart} --enable-native-access=ALL-UNNAMED -cp 'target/classes:target/lib/*' Main`,
});
