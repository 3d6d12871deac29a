/**
 * Uses the page of examples/ai-chat, in any browser.
 * @module
 */
import type { Tab } from "../../browser/support/engines.ts";
import { until } from "../../support/until.ts";

export interface Shown {
  readonly questions: string[];
  readonly answers: string[];
  /** The label below each answer. */
  readonly states: string[];
  readonly errors: string[];
  readonly chats: string[];
  readonly buttons: string[];
}

const selectors: Record<keyof Shown, string> = {
  questions: "article.user p",
  answers: "article.assistant p",
  states: "article .badge",
  errors: "[role=alert]",
  chats: "nav a:not(.new)",
  buttons: "button:enabled",
};

export class ChatPage<Window extends Pick<Tab, "evaluate"> = Tab> {
  readonly tab: Window;

  constructor(tab: Window) {
    this.tab = tab;
  }

  async until(holds: (shown: Shown) => boolean): Promise<Shown> {
    const expression = `Object.fromEntries(${JSON.stringify(Object.entries(selectors))}.map(([name, selector]) =>
      [name, [...document.querySelectorAll(selector)].map((element) => element.textContent)]))`;
    let shown: Shown = { questions: [], answers: [], states: [], errors: [], chats: [], buttons: [] };
    const check = async () => {
      try {
        shown = await this.tab.evaluate(expression);
      } catch {
        // The page is loading.
        return false;
      }
      return holds(shown);
    };
    await until(check, () => `${holds}\n${JSON.stringify(shown)}`);
    return shown;
  }

  /** Waits until the last answer has this label, and the page takes a new question. */
  untilEnded(state: string): Promise<Shown> {
    return this.until(({ states, buttons }) => states.at(-1) === state && buttons.includes("Send"));
  }

  /** Waits for five more words of the answer that is being written. */
  async untilGrown(): Promise<void> {
    const words = ({ answers }: Shown) => answers.at(-1)?.split(" ").length ?? 0;
    const before = await this.until(({ states }) => states.at(-1) === "Writing…");
    await this.until((shown) => words(shown) >= words(before) + 5);
  }

  async signIn(name: string): Promise<void> {
    await this.press("Sign in", name);
    await this.until(({ buttons }) => buttons.includes("Sign out"));
  }

  async ask(question: string): Promise<void> {
    await this.press("Send", question);
    await this.until(({ questions }) => questions.at(-1) === question);
  }

  async newChat(): Promise<void> {
    await this.tab.evaluate('document.querySelector("nav .new").click()');
    await this.until(({ questions }) => questions.length === 0);
  }

  /** Fills the page's only field, and presses a button. */
  async press(button: string, text = ""): Promise<void> {
    await this.until(({ buttons }) => buttons.includes(button));
    // The timer lets the script return before a click unloads the page.
    await this.tab.evaluate(`setTimeout(() => {
      document.querySelector("input").value = ${JSON.stringify(text)};
      [...document.querySelectorAll("button")].find((button) => button.textContent === "${button}").click();
    })`);
  }

  async url(): Promise<URL> {
    return new URL(await this.tab.evaluate<string>("location.href"));
  }
}

/** Whether this is the mock model's count, with no number missing or repeated. */
export function isCount(answer = ""): boolean {
  return answer
    .trim()
    .split(" ")
    .every((word, at) => word === `${at + 1}`);
}
