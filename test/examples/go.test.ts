import { downloads } from "../tools/downloads.ts";
import { testExample } from "./support/example.ts";
import { goVariables } from "./support/go-program.ts";

const download = downloads.goExample;

testExample({
  language: "Go",
  folder: "go",
  download,
  variables: goVariables,
  hasDeadlines: true,
  program: "go run .",
});
