/** Random and mutated bodies, at the handlers of both languages. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import vectors from "../../docs/reference/chat-vectors.json" with { type: "json" };
import { readChat } from "../../src/client/ai/index.ts";
import { connect, json, type Tailrace } from "../../src/client/index.ts";
import { temporaryFolder } from "../support/data-folder.ts";
import { isLong } from "../support/long.ts";
import { type NodeProcess, startNode } from "../support/node-process.ts";
import { chooseSeed, type Seeded, seeded } from "../support/seeded.ts";
import { needs } from "../support/skip.ts";
import { downloads } from "../tools/downloads.ts";
import { chatApp, said, streamOf, textChunks } from "./support/chat-app.ts";
import { type Backend, startBackend } from "./support/chat-backends.ts";

const data = temporaryFolder();
const firstSeed = chooseSeed("chat bodies") * 100_000;
const cases = isLong ? 1_500 : 120;
const lanes = 4;
const slow = { timeout: 900_000 };
let node: NodeProcess;
let tailrace: Tailrace;
before(async () => {
  node = await startNode({ data });
  tailrace = connect(node.url);
}, slow);
after(async () => {
  await tailrace.close();
  await node.end("SIGTERM");
});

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

function caseOf(seed: number) {
  const random = seeded(seed, 64);
  const { chat, body } = pick(random, samples);
  return { chat, bytes: encoded(random, mutated(random, body, pick(random, [0.01, 0.03, 0.03, 0.1]))) };
}

async function forEachCase(run: (seed: number, chat: string, bytes: Uint8Array) => Promise<void>): Promise<void> {
  const lane = async (_: unknown, first: number) => {
    for (let seed = firstSeed + first; seed < firstSeed + cases; seed += lanes) {
      const { chat, bytes } = caseOf(seed);
      await run(seed, chat, bytes).catch((cause) =>
        assert.fail(`Case ${seed}, in the chat "${chat}": ${Buffer.from(bytes).toString().slice(0, 2_000)}\n${cause}`),
      );
    }
  };
  await Promise.all(Array.from({ length: lanes }, lane));
}

async function store(prefix: string, chat: string): Promise<void> {
  const stream = tailrace.stream(`${prefix}chats/c`, { codec: json() });
  for (const record of vectors.chats[chat]) await stream.append(record);
}

test("both handlers agree on any body, never fail, and take the chat's next question", {
  ...slow,
  ...needs(downloads.python),
}, async () => {
  await using typeScript = await startBackend("TypeScript", node.url);
  await using python = await startBackend("Python", node.url);

  /** Returns the status and the stored messages. The next question goes to the other language. */
  async function outcomeOf([backend, other]: Backend[], prefix: string, chat: string, body: Uint8Array) {
    await store(`${prefix}/`, chat);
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
  await forEachCase(async (seed, chat, bytes) => {
    const [first, second] = await Promise.all([
      outcomeOf([typeScript, python], `t${seed}`, chat, bytes),
      outcomeOf([python, typeScript], `p${seed}`, chat, bytes),
    ]);
    assert.deepEqual(first, second);
    statuses.add(first.status);
  });
  assert.deepEqual([...statuses].sort(), [200, 400, 409, 410]);
});

test("a handler that trusts its page, or gets an old page's request, never fails either", slow, async () => {
  const answer = () => streamOf(textChunks(["ok"]));
  await forEachCase(async (seed, chat, body) => {
    const given = [{ seed: undefined }, { seed: undefined, history: false }, { trustParts: true }][seed % 3];
    const app = chatApp(tailrace, { ...given, answer });
    if (given.history !== false) await store(app.prefix, chat);
    const headers = { "content-type": "application/json", ...(seed % 5 === 0 && { "idempotency-key": "key" }) };
    const response = await app.route({ body, headers });
    // An old page shows the message only of the reason "failed".
    assert.ok((await response.text()).includes("Reload the page") || response.status < 500, `${app.errors}`);
    const next = await app.post({ message: said("user", "next") });
    assert.ok(!(await next.text()).includes('"error"') && next.status === 200, `${app.errors}`);
  });
});
