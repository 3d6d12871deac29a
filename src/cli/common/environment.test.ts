import assert from "node:assert/strict";
import { test } from "node:test";
import { tidyEnvironment } from "./environment.ts";

test("tidyEnvironment() strips the quotes and whitespace that env files leave around values", () => {
  const environment = {
    TAILRACE_SERVER: " http://127.0.0.1:8400\r",
    TAILRACE_DATA: '"/data/a b"',
    TAILRACE_LOG_LEVEL: "'debug' ",
    TAILRACE_SEEDS: "",
    TAILRACE_NODE_ID: '""',
    TAILRACE_INSECURE_NO_AUTHENTICATION: "true",
    TAILRACE_LISTEN: "127.0.0.1:8400",
    OTHER: " as it is ",
  };
  tidyEnvironment(environment);
  assert.deepEqual(environment, {
    TAILRACE_SERVER: "http://127.0.0.1:8400",
    TAILRACE_DATA: "/data/a b",
    TAILRACE_LOG_LEVEL: "debug",
    TAILRACE_INSECURE_NO_AUTHENTICATION: "true",
    TAILRACE_LISTEN: "127.0.0.1:8400",
    OTHER: " as it is ",
  });
});
