import { downloads } from "../tools/downloads.ts";
import { testExample } from "./support/example.ts";

const download = downloads.goExample;

testExample({
  language: "Go",
  folder: "go",
  download,
  variables: { GOMODCACHE: download.path("modules"), GOPROXY: "off" },
  program: "go run .",
});
