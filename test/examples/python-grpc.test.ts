import { pathToFileURL } from "node:url";
import { downloads } from "../tools/downloads.ts";
import { testExample } from "./support/example.ts";

const download = downloads.pythonExample;

testExample({
  language: "Python",
  folder: "python-grpc",
  download,
  variables: { PIP_NO_INDEX: "1", PIP_FIND_LINKS: pathToFileURL(download.path("wheels")).href },
  program: ".venv/bin/python main.py",
  worker: ".venv/bin/python worker.py",
});
