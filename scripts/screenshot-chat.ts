/** `npm run screenshot`: takes the README's picture of examples/ai-chat. */
import { launchChromium } from "../test/browser/support/pages.ts";
import { startExample } from "../test/examples/support/applications.ts";
import { ChatPage } from "../test/examples/support/chat-page.ts";

const browser = await launchChromium();
const example = startExample("ai-chat");
const printed = (pattern: RegExp) => example.until("it started", () => pattern.exec(example.output())?.[1]);
try {
  const page = await browser.newPage({ viewport: { width: 1100, height: 740 }, deviceScaleFactor: 1.5 });
  const chat = new ChatPage(page);
  await page.goto(await printed(/Open (\S+)/));
  await chat.signIn("alice");
  for (const question of ["Fail halfway", "Think for a long time"]) {
    await chat.ask(question);
    await chat.until(({ chats }) => chats.includes(question));
    await chat.newChat();
  }
  await chat.ask("What if I reload?");
  await chat.untilEnded("Done");
  await chat.ask("Count until I stop you");
  await chat.untilGrown();
  await chat.press("Stop");
  await chat.untilEnded("Stopped");
  await chat.ask("Pay Bob $20");
  await chat.untilEnded("Waiting for you");
  await page.screenshot({ path: "docs/reference/ai-chat.png" });
} finally {
  await browser.close();
  await example.end("SIGTERM");
}
