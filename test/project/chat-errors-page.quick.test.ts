/** Troubleshooting quotes the chat's errors as users see them. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { test } from "node:test";
import { ChatError, isChatErrorReason } from "../../src/client/ai/chat-error.ts";
import { read, root } from "../support/doc-pages.ts";

const [, section = ""] = /^## A chat shows an error\n(.*?)^## /ms.exec(read("docs/reference/troubleshooting.md")) ?? [];
const quotes = [...section.matchAll(/"([^"]+)"/g)].map(([, quote = ""]) => quote);

test("the default message of each documented reason has a row", () => {
  const names = [...read("docs/reference/chats.md").matchAll(/^\| `(\w+)` \| \d{3} \|/gm)].map(([, name]) => name);
  const messages = names.filter(isChatErrorReason).map((reason) => new ChatError(reason).message);
  assert.ok(messages.length > 0);
  assert.deepEqual(
    messages.filter((message) => !quotes.some((quote) => message.startsWith(quote))),
    [],
  );
});

test("each quoted message is in the sources, except the AI SDK's own", () => {
  const sources = ["src/client/ai", "clients/python/src/tailrace/chat"].flatMap((folder) =>
    fs
      .readdirSync(path.join(root, folder), { recursive: true, encoding: "utf8" })
      .filter((name) => /(?<!\.test)\.(ts|py)$/.test(name))
      .map((name) => read(path.join(folder, name))),
  );
  assert.deepEqual(
    quotes.filter((quote) => !sources.some((source) => source.includes(quote))),
    ["An error occurred."],
  );
});
