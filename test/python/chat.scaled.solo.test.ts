/** examples/fastapi-chat on three nodes: the unchanged page in a browser, and chats that both languages continue. */

import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { after, before, describe, test } from "node:test";
import { Chat } from "@ai-sdk/react";
import { isToolUIPart, type UIMessage } from "ai";
import { TailraceChatTransport } from "../../src/client/ai/index.ts";
import { connect, type Tailrace } from "../../src/client/index.ts";
import { type Browser, chromium } from "../browser/support/engines.ts";
import { startExample } from "../examples/support/applications.ts";
import { startOnPostgres } from "../examples/support/chat-hosts.ts";
import { ChatPage, isCount } from "../examples/support/chat-page.ts";
import { root } from "../support/doc-pages.ts";
import { longTest, variantsOf } from "../support/long.ts";
import { ServerProcess } from "../support/node-process.ts";
import { needsPostgres, startPostgres } from "../support/postgres.ts";
import { needs } from "../support/skip.ts";
import { until } from "../support/until.ts";
import { downloads } from "../tools/downloads.ts";

const timeout = 240_000;
const python = downloads.python.path("bin/python");
const pythonEnv = {
  ...process.env,
  PYTHONPATH: path.join(root, "clients/python/src"),
  PYTHONDONTWRITEBYTECODE: "1",
  NO_PROXY: "127.0.0.1",
};
const listening = /Uvicorn running on (\S+)/g;

describe("the FastAPI example", needs(downloads.python), () => {
  let example: ServerProcess;
  let [url, folder] = ["", ""];
  let nodes: string[];
  let admin: Tailrace;
  const fileOf = (name: string) => fs.readFileSync(path.join(folder, name), "utf8").trim();
  const pidOf = (name: string) => Number(fileOf(`${name}.pid`));

  before(
    async () => {
      example = startExample("fastapi-chat", { env: { ...pythonEnv, PYTHON: python } });
      url = await example.until("it listened", () => [...example.output().matchAll(listening)][0]?.[1]);
      folder = /token is in (\S+)admin\.token/.exec(example.output())?.[1] ?? "";
      nodes = example.output().match(/(?<=n\d at )\S+(?=: kill)/g) ?? [];
      admin = connect(nodes, { token: fileOf("admin.token") });
    },
    { timeout },
  );
  after(
    async () => {
      await admin?.close();
      await example.end("SIGTERM");
    },
    { timeout },
  );

  /** Waits until all nodes are ready. Returns the process id of the node that leads the running answer. */
  async function leaderOfAnswer(): Promise<number> {
    let leader = -1;
    await until(async () => {
      const responses = await Promise.all(nodes.map((node) => fetch(`${node}/readyz`).catch(() => undefined)));
      if (!responses.every((response) => response?.ok)) return false;
      const [answer] = (await admin.list("users/alice/answers/", { order: "newest", limit: 1 })).streams;
      const { servers } = await admin.services.cluster.getServers({ namesMax: 100 });
      leader = nodes.indexOf(
        servers.find(({ leadsStreams }) => leadsStreams.includes(answer?.name ?? ""))?.apiUrl ?? "",
      );
      return leader >= 0;
    });
    return pidOf(`n${leader + 1}`);
  }

  describe("in a browser", chromium.needs, () => {
    let browser: Browser;
    let first: ChatPage;
    let second: ChatPage;
    after(() => browser?.close(), { timeout });

    test("an answer continues after a reload", { timeout }, async () => {
      browser = await chromium.launch();
      first = new ChatPage(await browser.open(url));
      await first.signIn("alice");
      await first.ask("Count");
      await first.untilGrown();
      await first.tab.reload();
      await first.untilGrown();
    });

    longTest("it continues after its leader is killed", { timeout }, async () => {
      process.kill(await leaderOfAnswer(), "SIGKILL");
      await first.untilGrown();
    });

    test("it continues while its leader is frozen", { timeout }, async (t) => {
      const pid = await leaderOfAnswer();
      process.kill(pid, "SIGSTOP");
      t.after(() => process.kill(pid, "SIGCONT"));
      await first.untilGrown();
      await first.untilGrown();
    });

    test("a stop from another tab cancels the model, and both tabs show each word once", { timeout }, async () => {
      second = new ChatPage(await browser.open((await first.url()).href));
      await second.untilGrown();
      assert.ok(!example.output().includes("was aborted"), example.output());
      await second.press("Stop");
      await example.untilPrinted('The mock model was aborted: "Count"');
      const shown = await first.untilEnded("Stopped");
      assert.deepEqual([shown.answers.map(isCount), shown.errors], [[true], []]);
      assert.deepEqual((await second.untilEnded("Stopped")).answers, shown.answers);
    });

    test("an approval from another tab pays once, and a denial doesn't", { timeout }, async () => {
      for (const [button, answer] of [
        ["Approve", "The money is on its way."],
        ["Deny", "I have not paid."],
      ] as const) {
        await first.ask("Pay Bob $20");
        await second.untilEnded("Waiting for you");
        await second.press(button);
        await first.until(({ answers }) => answers.at(-1) === answer);
        await first.untilEnded("Done");
      }
      assert.deepEqual((await second.untilEnded("Done")).payments, ["Paid", "Denied"]);
      assert.equal(example.output().split("paid $20 to Bob.").length - 1, 1);
    });

    test("the answer of a killed backend is abandoned, and the next backend continues the chat", {
      timeout,
    }, async () => {
      await first.ask("Count on");
      await first.untilGrown();
      process.kill(pidOf("backend"), "SIGKILL");
      assert.ok(isCount((await first.untilEnded("Abandoned by the backend")).answers.at(-1)));
      await until(() => example.output().match(listening)?.length === 2);
      await first.attach(800_000);
      await first.ask("Look");
      await first.until(({ answers }) => answers.at(-1) === "What a nice photo.");
      await second.tab.reload();
      const { states } = await second.until(({ states }) => states.length === 5 && states.at(-1) === "Done");
      assert.deepEqual(states, ["Stopped", "Done", "Done", "Abandoned by the backend", "Done"]);
    });

    test("the chat is renamed and deleted", { timeout }, async () => {
      await second.press("Rename", "Café & more");
      await second.until(({ chats }) => chats[0] === "Café & more");
      await second.press("Delete");
      await until(async () => (await admin.list("users/alice/")).streams.length === 0);
    });
  });

  for (const hasStore of variantsOf([true, false])) {
    test(`TypeScript and Python continue each other's chat in ${hasStore ? "Postgres" : "the cluster"}`, {
      timeout,
      ...(hasStore && needsPostgres),
    }, async (t) => {
      const postgres = hasStore ? await startPostgres() : undefined;
      const keys = { BACKEND_KEY: fileOf("keys/backend.key"), SERVICE_KEY: fileOf("keys/service.key") };
      const variables = { NODES: nodes.join(), ...keys };
      const typeScript = await startOnPostgres(variables, postgres?.url ?? "");
      const fastApi = new ServerProcess(
        [python, "-m", "uvicorn", "app:app", "--app-dir", path.join(root, "examples/fastapi-chat"), "--port", "0"],
        { env: { ...pythonEnv, ...variables, PAGE: path.join(folder, "page"), DATABASE_URL: postgres?.url ?? "" } },
      );
      t.after(async () => {
        await Promise.all([typeScript.end("SIGKILL"), fastApi.end("SIGKILL")]);
        await postgres?.stop();
      });
      const backends = [
        typeScript.url,
        await fastApi.until("it listened", () => /running on (\S+)/.exec(fastApi.output())?.[1]),
      ];
      const user = `bob-${hasStore}`;
      const options = { tailrace: admin, prefix: `users/${user}/`, headers: { cookie: `stub-user=${user}` } };
      let id: string | undefined;
      /** Each step goes to the other backend. Resolves with the last text. */
      const step = async (act: (chat: Chat<UIMessage>) => Promise<unknown>) => {
        const transport = new TailraceChatTransport({
          ...options,
          store: hasStore,
          api: `${backends.reverse()[0]}/api/chat`,
        });
        const chat = new Chat(id ? await transport.load(id) : { transport });
        id = chat.id;
        await act(chat);
        assert.equal(chat.error, undefined, typeScript.output() + fastApi.output());
        return chat.lastMessage?.parts.findLast((part) => part.type === "text")?.text;
      };
      const ask = (text: string) => step((chat) => chat.sendMessage({ text }));
      const approve = async (chat: Chat<UIMessage>) => {
        const approval = chat.lastMessage?.parts.find(isToolUIPart)?.approval ?? assert.fail("no call waits");
        await chat.addToolApprovalResponse({ id: approval.id, approved: true });
        await chat.sendMessage();
      };
      const questions = ["Count to 2 😀", "Pay Ann $1", "Recall", "Pay Joe $2"];
      const parts = [{ type: "text" as const, text: "Count to 2 😀", unknown: "\ud83d", state: "odd" as "done" }];
      assert.equal(await step((chat) => chat.sendMessage({ parts })), "1 2");
      await ask("Pay Ann $1");
      assert.equal(await step(approve), "The money is on its way.");
      assert.equal(await ask("Recall"), `You said: ${questions.slice(0, 2).join(", ")}`);
      await ask("Pay Joe $2");
      assert.equal(await step(approve), "The money is on its way.");
      assert.equal(await ask("Recall"), `You said: ${questions.join(", ")}`);
      const payments = [fastApi, typeScript].map((backend) => backend.output().match(/paid \$\d to \w+/g));
      assert.deepEqual(payments, [["paid $1 to Ann"], ["paid $2 to Joe"]]);
    });
  }
});
