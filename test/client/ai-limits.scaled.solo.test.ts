/** The time and memory that one request takes, and stalled uploads, at the handlers of both languages. */
import assert from "node:assert/strict";
import * as net from "node:net";
import { after, before, describe, test } from "node:test";
import { readChat } from "../../src/client/ai/index.ts";
import { limits } from "../../src/client/ai/limits.ts";
import { connect, type Tailrace } from "../../src/client/index.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { longTest, variantsOf } from "../support/long.ts";
import { type NodeProcess, startNode } from "../support/node-process.ts";
import { needs, unless } from "../support/skip.ts";
import { until } from "../support/until.ts";
import { downloads } from "../tools/downloads.ts";
import { said } from "./support/chat-app.ts";
import { type Backend, languages, startBackend } from "./support/chat-backends.ts";

const slow = { timeout: 300_000 };
const onLinux = unless(process.platform === "linux", "only Linux reports a process's peak memory");
/** In CPU time. The bound is generous: a quadratic comparison takes many seconds. */
const stallMaxMs = 3_000;
/** In TypeScript, only live objects count: parsing takes up to four copies of a body of 60 MB. */
const requestMaxMiB = { TypeScript: 250, Python: 400 };

const data = temporaryFolder();
let node: NodeProcess;
let tailrace: Tailrace;
let users = 0;
before(async () => {
  node = await startNode({ data });
  tailrace = connect(node.url);
}, slow);
after(async () => {
  await tailrace.close();
  await node.end("SIGTERM");
});

const times = <Value>(length: number, make: (at: number) => Value) => Array.from({ length }, (_, at) => make(at));
const fields = (count: number) => Object.fromEntries(times(count, (at) => [`field${at}`, at]));
const asking = (metadata: string, id = "q") =>
  `{"id":"c","message":{"id":"${id}","role":"user","parts":[{"type":"text","text":"😀"}],"metadata":${metadata}}}`;
const photo = (bytes: number) => {
  const url = `data:image/jpeg;base64,${"AAAA".repeat(bytes / 3)}`;
  return {
    message: {
      id: "p",
      role: "user",
      parts: [...said("user", "😀").parts, { type: "file", mediaType: "image/jpeg", url }],
    },
  };
};

const rejected: Record<string, [limit: number, metadata: () => string]> = {
  "empty objects": [limits.valuesMax, () => `[${"{},".repeat(20e6)}0]`],
  fields: [limits.valuesMax, () => `{${'"a":0,'.repeat(10e6)}"a":0}`],
  brackets: [limits.depthMax, () => "[".repeat(60e6)],
  digits: [limits.numberMaxLength, () => "1".repeat(60e6)],
  escapes: [limits.textMaxBytes, () => `"${"\\n".repeat(30e6)}"`],
  "letters and an emoji": [limits.textMaxBytes, () => `"${"a".repeat(60e6)}😀"`],
  "many names": [limits.textMaxBytes, () => `[${times(120_000, (at) => `{"${"a".repeat(440)}${at}":0}`)}]`],
  "DEL characters": [limits.textMaxBytes, () => `"${"\x7f".repeat(60e6)}"`],
  "long names": [limits.nameMaxBytes, () => `{${times(3_000, (at) => `"${"a".repeat(20e3)}${at}":0`)}}`],
};
const accepted: Record<string, () => string | object> = {
  "a photo of 40 MB": () => photo(40e6),
  "a string of 60 MB": () => asking(`"${"a".repeat(60e6)}"`),
  "60 MB of short strings": () => asking(JSON.stringify(times(14_500, (at) => `${at}`.padEnd(4_100, "a")))),
  "the longest text": () => asking(`"${"aé\\n😀".repeat((limits.textMaxBytes - 999) / 9)}"`),
  "12 MB of DEL characters": () => asking(`"${"\x7f".repeat(12e6)}"`),
  "the most fields": () => asking(JSON.stringify(fields(limits.turnValuesMax - 10))),
  "the most numbers": () => asking(JSON.stringify(times(limits.turnValuesMax - 10, (at) => at / 7e-100))),
};

for (const language of variantsOf(languages)) {
  describe(language, language === "Python" ? needs(downloads.python) : {}, () => {
    /** Runs requests at a new backend, and checks what they have cost. */
    async function measured(name: string, act: (backend: Backend, user: string) => Promise<void>) {
      await using backend = await startBackend(language, node.url);
      await backend.post(`u${users++}`, asking("0"));
      const idleMiB = await backend.peakMiB();
      await act(backend, `u${users++}`);
      const [stallMs, takenMiB] = [Math.round(await backend.stallMs()), (await backend.peakMiB()) - idleMiB];
      console.log(`${language}, ${name}: held the thread for ${stallMs} ms, took ${takenMiB} MiB above ${idleMiB}`);
      assert.ok(stallMs < stallMaxMs && takenMiB < requestMaxMiB[language], `${stallMs} ms, ${takenMiB} MiB`);
    }

    test("many messages don't multiply the cost of a large stored question", { ...slow, ...onLinux }, () =>
      measured("many messages", async (backend, user) => {
        const question = { ...said("user", "q"), ...fields(10_000) };
        assert.equal((await backend.post(user, { message: question })).status, 200);
        const { messages } = await readChat({ tailrace, prefix: `${user}/`, chatId: "c" });
        const post = (count: number) =>
          backend.post(user, { messages: [...times(count, () => said("user", "q")), messages[1], said("user", "r")] });
        assert.equal((await post(limits.messagesMax - 2)).status, 200);
        assert.match((await post(10_000)).text, /more messages than the limit of 8192/);
      }),
    );

    test("a body of 60 MB with a costly shape is rejected before it is parsed", { ...slow, ...onLinux }, () =>
      measured("rejected bodies", async (backend) => {
        for (const [name, [limit, metadata]] of variantsOf(Object.entries(rejected))) {
          const response = await upload(backend, `u${users++}`, asking(metadata())).response;
          assert.match(response, new RegExp(`^HTTP/1.1 400.*limit of ${limit}\\b`, "s"), name);
        }
      }),
    );

    for (const [name, body] of variantsOf(Object.entries(accepted))) {
      test(`${name} is accepted, and stays within the bounds`, { ...slow, ...onLinux }, () =>
        measured(name, async (backend, user) => {
          const readBefore = await readBytes();
          const { status, text } = await backend.post(user, body());
          assert.ok(status === 200 && !text.includes('"error"'), text + backend.output());
          // Reading the question back would leave several copies of it as garbage, which Python frees at once.
          if (language === "TypeScript") assert.ok((await readBytes()) - readBefore < 100_000, "it was read back");
        }),
      );
    }

    test("text counts three times toward the size of a body", slow, async () => {
      await using backend = await startBackend(language, node.url);
      assert.equal(
        (await backend.post(`u${users++}`, asking(`["${"é".repeat(8e6)}","${"a".repeat(30e6)}"]`))).status,
        413,
      );
    });

    test("large questions don't add up to more values than a body may have", { ...slow, ...onLinux }, () =>
      measured("many large questions", async (backend, user) => {
        const statuses: number[] = [];
        for (const [at, count] of [120_000, 120_000, 120_000, 10].entries()) {
          statuses.push((await backend.post(user, asking(`[${"{},".repeat(count)}0]`, `q${at}`))).status);
        }
        assert.deepEqual(statuses, [200, 200, 413, 200]);
      }),
    );

    longTest(
      "questions that edits have dropped count too, and a message beside an empty list is rejected",
      slow,
      async () => {
        await using backend = await startBackend(language, node.url);
        const user = `u${users++}`;
        const statuses: number[] = [];
        for (const edit of [1, 2, 3])
          statuses.push((await backend.post(user, asking(`[${`${edit},`.repeat(200_000)}0]`))).status);
        statuses.push((await backend.post(user, { messages: [], message: said("user", "q") })).status);
        assert.deepEqual(statuses, [200, 200, 413, 400]);
      },
    );

    test("a page may send 2,000 turns with tool calls, and a large output", slow, async () => {
      await using backend = await startBackend(language, node.url);
      const call = (rows: number) => {
        const output = times(rows, (id) => ({ id, name: "Zoë", price: 1.5, tags: ["a"] }));
        return { type: "tool-find", toolCallId: "k", state: "output-available", input: { query: "a" }, output };
      };
      const messages = times(2_000, (at) => {
        const parts = [
          { type: "step-start" },
          call(at ? 10 : 40_000),
          { type: "text", text: "It’s so.\n".repeat(400) },
        ];
        return [said("user", `q${at}`), { id: `a${at}`, role: "assistant", parts }];
      }).flat();
      const { status, text } = await backend.post(`u${users++}`, { messages: [...messages, said("user", "next")] });
      assert.equal(status, 200, text);
    });

    test("the deepest question that is stored can be sent again in a list", slow, async () => {
      await using backend = await startBackend(language, node.url);
      const user = `u${users++}`;
      const ask = (depth: number) => backend.post(user, asking("[".repeat(depth) + "]".repeat(depth)));
      for (const depth of [1_000, limits.depthMax - 1]) assert.match((await ask(depth)).text, /limit of 100\b/);
      assert.deepEqual((await tailrace.list(`${user}/`)).streams, []);
      assert.equal((await ask(limits.depthMax - 2)).status, 200);
      const { messages } = await readChat({ tailrace, prefix: `${user}/`, chatId: "c" });
      assert.equal((await backend.post(user, { messages: [...messages, said("user", "next")] })).status, 200);
    });

    test("stalled uploads keep neither other users nor their own user from sending a photo", slow, async (t) => {
      await using backend = await startBackend(language, node.url, 4 << 20);
      const stalling = times(3, () => `u${users++}`);
      // Each is as large as a backend admits, so that Python's limits for a user and for the process are both reached.
      const stalled = stalling.flatMap((user) => times(3, () => upload(backend, user, " ".repeat(4e6), 1)));
      t.after(() => stalled.forEach(({ socket }) => void socket.destroy()));
      let ended = 0;
      for (const { response } of stalled) void response.then((text) => (ended += Number(text.includes(" 503 "))));
      await until(() => ended >= (language === "Python" ? 1 : 6));
      const endedBefore = ended;
      assert.equal((await backend.post(`u${users++}`, photo(1.5e6))).status, 200);
      for (const user of stalling) {
        await until(async () =>
          (await upload(backend, user, JSON.stringify({ id: "c", ...photo(1.5e6) })).response).includes(" 200 "),
        );
      }
      await until(() => ended > endedBefore);
    });
  });
}

async function readBytes(): Promise<number> {
  const metrics = await (await fetch(`${node.url}/metrics`)).text();
  return Number(/^tailrace_read_bytes_total (\d+)$/m.exec(metrics)?.[1]);
}

/** Unlike `fetch`, it gets a response that precedes the body's end. It resolves with the response's first bytes. */
function upload({ url }: Backend, user: string, body: string, missingBytes = 0) {
  const socket = net.connect(Number(new URL(url).port), "127.0.0.1");
  const length = Buffer.byteLength(body) + missingBytes;
  socket.write(
    `POST /${user} HTTP/1.1\r\nhost: a\r\ncontent-type: application/json\r\ncontent-length: ${length}\r\n\r\n`,
  );
  socket.write(body);
  const response = new Promise<string>((resolve) => {
    let text = "";
    socket.on("error", () => {}).on("close", () => resolve(text));
    socket.on("data", (chunk) => {
      text += chunk;
      if (/\r\n\r\n./s.test(text)) socket.destroy();
    });
  });
  return { socket, response };
}
