import assert from "node:assert/strict";
import { test } from "node:test";
import { temporaryFolder } from "../../test/support/data-folder.ts";
import { Folder } from "./folder.ts";
import { type Manifest, partsFolder, readManifest, readSummary, removeManifest, writeManifest } from "./manifest.ts";

const folder = temporaryFolder();
const name = "20270101T000000.000Z";
const digests = { startDigest: "0".repeat(16), endDigest: "1".repeat(64) };

function manifestOf(count: number, needs: readonly string[]): Manifest {
  const logs = Array.from({ length: count }, (_, id) => ({
    id,
    name: id === 0 ? "_meta" : `s${id}`,
    nextOffset: 1,
    pieces: [{ streamId: id, startIndex: 0, endIndex: 2, bytes: 300, ...digests }],
    archived: undefined,
  }));
  return { name, clusterId: "c", archiveId: undefined, logs, selection: undefined, policy: null, needs };
}

async function stored(place: string, manifest: Manifest) {
  const store = new Folder(`${folder}/${place}`, { usedBy: "command" });
  const { format } = JSON.parse(new TextDecoder().decode(await writeManifest(store, manifest)));
  return { store, format, parts: await store.list(partsFolder) };
}

test("a manifest has parts only if its cluster has packed streams", async () => {
  for (const [need, format, partCount] of [
    ["many_streams", 4, 0],
    ["packed_streams", 5, 2],
  ] as const) {
    const manifest = manifestOf(5_001, [need]);
    const written = await stored(need, manifest);
    assert.deepEqual([written.format, written.parts.length], [format, partCount]);
    assert.deepEqual(await readManifest(written.store, name), manifest);
    assert.equal((await readSummary(written.store, name))?.streamCount, 5_000);
  }
});

test("a corrupt or missing part is an error, unless the backup has been removed", async () => {
  const { store, parts } = await stored("damaged", manifestOf(2, ["packed_streams"]));
  const key = parts[0]?.key ?? "";
  await store.put(key, new TextEncoder().encode("[]\n"));
  await assert.rejects(readManifest(store, name), /parts\/.* is missing or corrupt/);
  await store.remove(key);
  await assert.rejects(readManifest(store, name), /parts\/.* is missing or corrupt/);
  const get = store.get.bind(store);
  store.get = (read) => get(read).finally(() => removeManifest(store, name));
  assert.equal(await readManifest(store, name), undefined);
});
