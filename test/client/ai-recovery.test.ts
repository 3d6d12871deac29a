/** A chat that a recovery has emptied stays empty, so that `tailrace copy` can get it back from a backup. */

import assert from "node:assert/strict";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import { type ChatStore, deleteChat, readChat } from "../../src/client/ai/index.ts";
import { connect, type Tailrace } from "../../src/client/index.ts";
import { backUp, run, runOk } from "../support/backups.ts";
import { type Cluster, startCluster } from "../support/cluster.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { type NodeProcess, startNode } from "../support/node-process.ts";
import { needs } from "../support/skip.ts";
import { until } from "../support/until.ts";
import { downloads } from "../tools/downloads.ts";
import { chatApp, said, textsOf, turns } from "./support/chat-app.ts";
import { languages, startBackend } from "./support/chat-backends.ts";

const timeout = 240_000;
const emptiedCount = 4;
const lost = {
  chatError: "gone",
  message:
    "This chat's history was lost in a server failure. Start a new chat, or ask the operator to copy this one from a backup.",
};

describe("a chat that a recovery has emptied", () => {
  const folder = temporaryFolder();
  let cluster: Cluster;
  let restored: NodeProcess;
  let tailrace: Tailrace;
  let url: string;
  /** Each of these users had one turn in the chat "c". Each test takes one. */
  let users: string[];

  before(
    async () => {
      cluster = await startCluster({ nodes: 3 });
      await using first = connect(cluster.node("a").url);
      const usersByNode = new Map<string, string[]>();
      const fullNode = () => [...usersByNode].find(([, each]) => each.length === emptiedCount);
      await first.services.streams.setDefaults({ prefix: "users/", settings: { replicationFactor: 1n } });
      for (let count = 0; !fullNode(); count++) {
        const user = `users/${count}`;
        await (await chatApp(first, { prefix: `${user}/` }).post({ message: said("user", "one") })).text();
        const { stream } = await first.services.streams.getStream({ name: `${user}/chats/c` });
        const holder = stream?.replicas?.voters[0] ?? assert.fail();
        usersByNode.set(holder, [...(usersByNode.get(holder) ?? []), user]);
      }
      await backUp(cluster.node("a"), path.join(folder, "backup"));
      await runOk("", ["restore", path.join(folder, "backup"), path.join(folder, "restored")]);
      restored = await startNode({ data: path.join(folder, "restored") });

      const [holder, emptied] = fullNode() ?? assert.fail();
      users = emptied;
      url = cluster.others(cluster.node(holder))[0]?.url ?? assert.fail();
      await cluster.node(holder).end("SIGKILL");
      await until(async () => (await run(url, ["cluster", "recover", holder, "--accept-loss"])).code === 0);
      tailrace = connect(url);
    },
    { timeout },
  );
  after(async () => {
    await tailrace?.close();
    await Promise.all([restored?.end("SIGKILL"), cluster?.close()]);
  });

  for (const language of languages) {
    test(`${language}: rejects questions until it is copied back, and a trim then leaves it usable`, {
      timeout,
      ...(language === "Python" && needs(downloads.python)),
    }, async () => {
      const user = users.pop() ?? assert.fail();
      const [name, place] = [`${user}/chats/c`, { tailrace, prefix: `${user}/`, chatId: "c" }];
      await using backend = await startBackend(language, url);
      const ask = (text: string, chatIntent = {}) => backend.post(user, { message: said("user", text), chatIntent });

      // A reloaded page, a page that was open during the recovery, and a program.
      for (const intent of [{ seen: null }, { seen: "earlier" }, {}]) {
        assert.deepEqual(await ask("two", intent), { status: 410, text: JSON.stringify(lost) });
      }
      await until(async () => (await tailrace.list(`${user}/answers/`)).streams.length === 0);

      await runOk(url, ["copy", name, "--from", restored.url, "--release"]);
      assert.equal((await ask("two")).status, 200);
      assert.deepEqual(textsOf(await readChat(place)), [...turns("one"), "two", "ok"]);

      await tailrace.stream(name).trim(4);
      // The first backend may have cached the trimmed turns.
      await using other = await startBackend(language, url);
      const { status } = await other.post(user, { message: said("user", "three"), chatIntent: { seen: null } });
      assert.deepEqual([status, (await tailrace.stream(name).describe())?.nextOffset], [200, 6]);
    });
  }

  test("begins anew neither from a trusted page nor in a store, until it is deleted", { timeout }, async () => {
    const prefix = `${users.pop()}/`;
    const body = { messages: [said("user", "one"), said("assistant", "re one"), said("user", "two")] };
    const store: ChatStore = { read: async () => [], append: assert.fail, list: assert.fail, delete: assert.fail };
    for (const options of [{ seed: undefined }, { store }]) {
      assert.deepEqual(await (await chatApp(tailrace, { prefix, ...options }).post(body)).json(), lost);
    }

    const app = chatApp(tailrace, { prefix });
    await deleteChat(app.place);
    await (await app.post(body)).text();
    assert.deepEqual(textsOf(await readChat(app.place)), turns("two"));
  });

  test("accepts questions with history: false, because it has lost no message", { timeout }, async () => {
    const app = chatApp(tailrace, { prefix: `${users.pop()}/`, seed: undefined, history: false });
    const response = await app.post({ messages: [said("user", "two")] });
    await response.text();
    assert.deepEqual([response.status, app.prompts.length, app.errors], [200, 1, []]);
  });
});
