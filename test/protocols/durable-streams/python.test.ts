/** The protocol's own Python client works unchanged, with a token on a secured node. */
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { after, before, describe, test } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { temporaryFolder } from "../../support/data-folder.ts";
import { needs } from "../../support/skip.ts";
import { downloads } from "../../tools/downloads.ts";
import { type NodeWithTokens, startNodeWithTokens } from "./clients-node.ts";

const timeout = 60_000;
const script = fileURLToPath(new URL("python-client.py", import.meta.url));
const python = downloads.durableStreams.path("bin/python");
const ifPython = { timeout, ...needs(downloads.durableStreams) };

describe("the Python client", () => {
  const folder = temporaryFolder();
  let secured: NodeWithTokens;
  before(async () => {
    secured = await startNodeWithTokens(folder);
  });
  after(() => secured.node.end("SIGKILL"));

  async function run(scenario: string): Promise<unknown> {
    const args = [script, scenario, `${secured.node.url}/v1/stream/chat/${scenario}`];
    const env = { ...process.env, AUTHORIZATION: secured.writer, NO_PROXY: "127.0.0.1" };
    return JSON.parse((await promisify(execFile)(python, args, { env, timeout })).stdout);
  }

  test("creates, appends, resumes and deletes, and recognizes the errors", ifPython, async () => {
    assert.deepEqual(await run("lifecycle"), {
      head: ["application/json", true],
      "earlier seq": ["SeqConflictError", 409],
      "no token": ["DurableStreamError", 401],
      all: [{ message: "grüße" }, [1, 2], "last"],
      resumed: ["last"],
      deleted: ["StreamNotFoundError", 404],
    });
  });

  test("reads bytes back unchanged", ifPython, async () => {
    assert.equal(await run("binary"), "00ff0d0a");
  });

  for (const live of ["auto", "long-poll", "sse"]) {
    test(`follows a stream with live="${live}"`, ifPython, async () => {
      assert.deepEqual(await run(live), [{ n: 0 }, { n: 1 }, { n: 2 }, { n: 3 }]);
    });
  }

  test("keeps the order of concurrent appends that it batches", ifPython, async () => {
    assert.deepEqual(
      await run("batched"),
      Array.from({ length: 50 }, (_, n) => n),
    );
  });
});
