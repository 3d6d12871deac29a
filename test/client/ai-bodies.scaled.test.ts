/** Random and mutated bodies, at the handlers of both languages. */
import assert from "node:assert/strict";
import { test } from "node:test";
import vectors from "../../docs/reference/chat-vectors.json" with { type: "json" };
import { readChat } from "../../src/client/ai/index.ts";
import { connect, json } from "../../src/client/index.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { runsOf } from "../support/long.ts";
import { startNode } from "../support/node-process.ts";
import { chooseSeed, type Seeded, seeded } from "../support/seeded.ts";
import { needs } from "../support/skip.ts";
import { downloads } from "../tools/downloads.ts";
import { said } from "./support/chat-app.ts";
import { type Backend, startBackend } from "./support/chat-backends.ts";

const data = temporaryFolder();
const firstSeed = chooseSeed("chat bodies") * 100_000;
const lanes = 4;

const samples = [
  ...vectors.requests,
  ...vectors.requests.map(({ chat, body: { message, chatIntent, ...rest } }) => {
    const messages = [said("user", "q1"), ...(message ? [message] : [])];
    return { chat, body: { messages, trigger: "regenerate-message", ...rest } };
  }),
  { chat: "one", body: { id: "c", stopAnswer: "a1" } },
  { chat: "one", body: { id: "c", readChat: { after: "0@" } } },
  { chat: "one", body: { id: "c", listChats: { limit: 1 } } },
];

const nested = (depth: number) => "[".repeat(depth) + "]".repeat(depth);
/** As JSON texts, because some have no other form. */
const oddValues = [
  ..."null true false 0 -0 1 1.0 1.5 -1 1e2 1e308 1e999 -1E+400 1e-999 NaN Infinity 01 9007199254740993".split(" "),
  ...'[] {} [null] [[]] {"toString":1} {"__proto__":{"id":"q1"}} {"id":"p","approved":true} {"id":null}'.split(" "),
  ...["9".repeat(32), "9".repeat(5_000), '"\0"', '"\\é"', '"\\x"', ...[95, 96, 97, 98, 99, 1_000].map(nested)],
  ...[
    ...["", " ", "\0", "\ud83d", "\ude00\ud83d", "😀", "\ufeff", "\u2028", "__proto__", "constructor"],
    ...["a1", "a2", "q1", "q2", "k", "p", "reload", "user", "assistant", "system", "regenerate-message"],
    ...["text", "file", "data-x", "tool-pay", "dynamic-tool", "step-start", "reasoning", "steering-message"],
    ...["output-available", "output-error", "output-denied", "approval-requested", "approval-responded"],
    ...["data:,", "DATA:a,b", "data://[,", "https://", "http://a:/", "http://.", "http://[::", "http://1", "s3://a"],
    ...[33, 65, 230, 240, 1_025].flatMap((length) => ["a".repeat(length), "😀".repeat(length)]),
  ].map((text) => JSON.stringify(text)),
];
const names = [
  ..."id message messages chatIntent trigger messageId stopAnswer readChat listChats role parts metadata".split(" "),
  ..."seen after continues tab count store type text url mediaType filename providerReference".split(" "),
  ..."state output errorText approval approved reason preliminary toolCallId __proto__ toJSON length".split(" "),
];

function pick<Value>(random: Seeded, values: readonly Value[]): Value {
  return values[random.between(0, values.length - 1)];
}

/** Writes a value as JSON, and replaces, drops, repeats or adds a member with this probability. */
function mutated(random: Seeded, value: unknown, rate: number): string {
  const happens = () => random.fraction() < rate;
  if (happens()) return pick(random, oddValues);
  if (typeof value !== "object" || value === null) return JSON.stringify(value);
  const isArray = Array.isArray(value);
  const member = (name: string, text: string) => (isArray ? text : `"${name}":${text}`);
  const members = Object.entries(value)
    .flatMap((entry) => (happens() ? pick(random, [[], [entry, entry]]) : [entry]))
    .map(([name, each]) => member(name, mutated(random, each, rate)));
  while (random.fraction() < Math.min(4 * rate, 0.6))
    members.push(member(pick(random, names), pick(random, oddValues)));
  return isArray ? `[${members}]` : `{${members}}`;
}

function encoded(random: Seeded, text: string): Uint8Array {
  const bytes = Buffer.from(text);
  const at = random.between(0, bytes.length - 1);
  const variants = [
    () => Buffer.from(`\ufeff${text}`),
    () => Buffer.from(pick(random, ["", "\ufeff"]) + text, "utf16le"),
    () => bytes.subarray(0, at),
    () => bytes.fill(random.between(0, 255), at, at + 1),
    () => Buffer.concat([bytes.subarray(0, at), Buffer.from([0xed, 0xa0, 0xbd]), bytes.subarray(at)]),
    () => random.bytes(random.between(0, 50)),
  ];
  return random.fraction() < 0.15 ? pick(random, variants)() : bytes;
}

test("both handlers agree on any body, never fail, and take the chat's next question", {
  timeout: 900_000,
  ...needs(downloads.python),
}, async (t) => {
  const node = await startNode({ data });
  const tailrace = connect(node.url);
  t.after(() => tailrace.close().then(() => node.end("SIGTERM")));
  await using typeScript = await startBackend("TypeScript", node.url);
  await using python = await startBackend("Python", node.url);

  /** Returns the status and the stored messages. The next question goes to the other language. */
  async function outcomeOf([backend, other]: Backend[], prefix: string, chat: string, body: Uint8Array) {
    const stream = tailrace.stream(`${prefix}/chats/c`, { codec: json() });
    for (const record of vectors.chats[chat]) await stream.append(record);
    const { status } = await backend.post(prefix, body);
    assert.ok(status < 500, backend.output());
    const { messages } = await readChat({ tailrace, prefix: `${prefix}/`, chatId: "c" }).catch((error) =>
      error.reason === "gone" ? { messages: [] } : Promise.reject(error),
    );
    const next = await other.post(prefix, { messages: [...messages, said("user", "next")] });
    assert.ok(next.status === 200 && !next.text.includes('"error"'), next.text + other.output());
    return { status, messages: JSON.parse(JSON.stringify(messages).replace(/"id":"\w{16}"/g, '"id":"new"')) };
  }

  const statuses = new Set<number>();
  async function run(seed: number) {
    const random = seeded(seed, 64);
    const { chat, body } = pick(random, samples);
    const bytes = encoded(random, mutated(random, body, pick(random, [0.01, 0.03, 0.03, 0.1])));
    try {
      const [first, second] = await Promise.all([
        outcomeOf([typeScript, python], `t${seed}`, chat, bytes),
        outcomeOf([python, typeScript], `p${seed}`, chat, bytes),
      ]);
      assert.deepEqual(first, second);
      statuses.add(first.status);
    } catch (cause) {
      assert.fail(`Case ${seed}, in the chat "${chat}": ${Buffer.from(bytes).toString().slice(0, 2_000)}\n${cause}`);
    }
  }
  const runs = runsOf(1_500);
  await Promise.all(
    Array.from({ length: lanes }, async (_, lane) => {
      for (let at = lane; at < runs; at += lanes) await run(firstSeed + at);
    }),
  );
  assert.deepEqual([...statuses].sort(), [200, 400, 409, 410]);
});
