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
  /** The outcome of each payment. */
  readonly payments: string[];
  readonly errors: string[];
  readonly chats: string[];
  readonly buttons: string[];
}

const selectors: Record<keyof Shown, string> = {
  questions: "article.user p",
  answers: "article.assistant p",
  states: "article .badge",
  payments: ".payment output",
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
    let shown: Shown = { questions: [], answers: [], states: [], payments: [], errors: [], chats: [], buttons: [] };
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
    await until(() => this.tab.evaluate('Boolean(window.oldForm = document.querySelector("main form"))'));
    // For Firefox, going from no fragment to an empty one is no change.
    await this.tab.evaluate('history.replaceState(null, "", location.hash || "#unused")');
    await this.tab.evaluate('document.querySelector("nav .new").click()');
    await until(() => this.tab.evaluate("!oldForm.isConnected"));
  }

  /** Presses a button. The text goes into the page's text field, or into the dialog that the button opens. */
  async press(button: string, text = ""): Promise<void> {
    await this.until(({ buttons }) => buttons.includes(button));
    // The timer lets the script return before a click unloads the page.
    await this.tab.evaluate(`setTimeout(() => {
      window.confirm = () => true;
      window.prompt = () => ${JSON.stringify(text)};
      document.querySelector("input").value = ${JSON.stringify(text)};
      [...document.querySelectorAll("button")].find((button) => button.textContent === "${button}").click();
    })`);
  }

  /** Chooses a picture that is padded to this size. */
  async attach(bytes: number): Promise<void> {
    await this.tab.evaluate(`new Promise((resolve) => document.createElement("canvas").toBlob(resolve)).then((png) => {
      const chosen = new DataTransfer();
      chosen.items.add(new File([png, new Uint8Array(${bytes} - png.size)], "photo.png", { type: png.type }));
      const input = document.querySelector("[type=file]");
      input.files = chosen.files;
      input.dispatchEvent(new Event("change", { bubbles: true }));
    })`);
    await this.until(({ buttons }) => buttons.includes("× photo.png"));
  }

  /** The size in bytes of each photo. It rejects if the browser can't show one. */
  photos(): Promise<number[]> {
    return this.tab.evaluate(`Promise.all([...document.images].map((image) =>
      image.decode().then(() => atob(image.src.split(",")[1]).length)))`);
  }

  /** Records the page's requests from now on, and lets `network()` disturb them. */
  async watchNetwork(): Promise<void> {
    await this.tab.evaluate(`void (window.fetch = ((send) => {
      let flowing;
      window.network = {
        requests: [],
        pauseCluster: () => void (flowing = new Promise((resolve) => (network.resumeCluster = resolve))),
        loseResponse: () => void (network.loses = true),
      };
      return async (url, init) => {
        const text = await new Response(init.body).text();
        const request = { url: String(url), text, body: url === "/api/chat" ? JSON.parse(text) : undefined };
        network.requests.push(request);
        const response = await send(url, init);
        request.status = response.status;
        if (request.body?.message && network.loses) {
          network.loses = false;
          await response.text();
          throw new TypeError("The response was lost");
        }
        if (request.url.startsWith("/")) return response;
        const reader = response.body.getReader();
        async function pull(output) {
          const { done, value } = await reader.read();
          await flowing;
          done ? output.close() : output.enqueue(value);
        }
        return new Response(new ReadableStream({ pull, cancel: () => reader.cancel() }), response);
      };
    })(fetch))`);
  }

  /** Holds back what the nodes send, delivers it, or loses the backend's response to the next message. */
  async network(action: "pauseCluster" | "resumeCluster" | "loseResponse"): Promise<void> {
    await this.tab.evaluate(`network.${action}()`);
  }

  requests(): Promise<
    { url: string; text: string; body?: { message?: unknown; messages?: unknown }; status?: number }[]
  > {
    return this.tab.evaluate("network.requests");
  }

  /** Waits until the backend has responded to this many messages. Returns the statuses. */
  async untilResponded(count: number): Promise<number[]> {
    const statuses = async () =>
      (await this.requests()).flatMap(({ body, status }) => (body?.message && status ? status : []));
    await until(async () => (await statuses()).length >= count);
    return await statuses();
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
