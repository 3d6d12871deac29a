import assert from "node:assert/strict";
import { test } from "node:test";
import { temporaryFolder } from "../../test/support/data-folder.ts";
import { Folder } from "./folder.ts";
import { readStrandedNote, writeStrandedNotes } from "./stranded.ts";

test("a listed note may be missing only if it is no longer listed", async () => {
  const store = new Folder(temporaryFolder(), { usedBy: "command" });
  await writeStrandedNotes(store, 5, { keys: ["a"] });
  const key = (await store.list("archive/"))[0]?.key ?? "";
  assert.deepEqual((await readStrandedNote(store, key))?.keys, ["a"]);

  const lagging = { name: "lagging", get: async () => undefined, scan: store.scan.bind(store) } as never;
  await assert.rejects(readStrandedNote(lagging, key), /lagging lists archive\/5\/stranded-\w+, but doesn't return it/);

  await store.remove(key);
  assert.equal(await readStrandedNote(store, key), undefined);
});
