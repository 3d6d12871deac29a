/**
 * One small driver for Chromium, Firefox and WebKitGTK. Playwright drives only its own builds of the last two, so
 * Debian's are driven through WebDriver.
 * @module
 */
import { spawn } from "node:child_process";
import { once } from "node:events";
import * as fs from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { freePorts } from "../../../src/cli/serve/free-ports.ts";
import type { Skip } from "../../support/skip.ts";
import { firefoxCommand, needsPrograms } from "../../support/tools.ts";
import { until, waitMaxMs } from "../../support/until.ts";
import { ifChromium, launchChromium } from "./pages.ts";

export interface Engine {
  readonly name: string;
  /** Options for a test, which skip it if the browser is not installed. */
  readonly needs: Skip;
  launch(): Promise<Browser>;
}

export interface Browser {
  /** Opens a window. All windows share their cookies and storage. Use 127.0.0.1, not a name. */
  open(url: string): Promise<Tab>;
  close(): Promise<void>;
}

export interface Tab {
  /** Awaits a JavaScript expression in the page. The value travels as JSON. WebKit evaluates one at a time. */
  evaluate<Value>(expression: string): Promise<Value>;
  goto(url: string): Promise<void>;
  reload(): Promise<void>;
  /** Clicks with the mouse, at a point of the viewport. */
  click(x: number, y: number): Promise<void>;
  close(): Promise<void>;
}

export const chromium: Engine = { name: "Chromium", needs: ifChromium, launch: driveChromium };
export const firefox: Engine = { name: "Firefox", needs: needsPrograms(firefoxCommand), launch: driveFirefox };
export const webkit: Engine = {
  name: "WebKit",
  needs: needsPrograms("WebKitWebDriver", "xvfb-run", "xauth"),
  launch: driveWebKit,
};
export const engines: readonly Engine[] = [firefox, chromium, webkit];

async function driveChromium(): Promise<Browser> {
  const browser = await launchChromium();
  const context = await browser.newContext({ ignoreHTTPSErrors: true });
  context.setDefaultTimeout(waitMaxMs);
  return {
    async open(url) {
      const page = await context.newPage();
      await page.goto(url);
      return {
        evaluate: async (expression) => parseOutcome(await page.evaluate(outcomeOf(expression))),
        goto: async (url) => void (await page.goto(url)),
        reload: async () => void (await page.reload()),
        click: (x, y) => page.mouse.click(x, y),
        close: () => page.close(),
      };
    },
    close: () => browser.close(),
  };
}

const firefoxPreferences = {
  // Firefox calls Mozilla's services in the background. Without names, it reaches none.
  "network.dns.disabled": true,
  "network.trr.mode": 5,
  "network.proxy.type": 0,
  "network.connectivity-service.enabled": false,
  // Otherwise it is offline in a network with only loopback.
  "network.manage-offline-status": false,
  "dom.ipc.processPrelaunch.enabled": false,
};

async function driveFirefox(): Promise<Browser> {
  const lines = Object.entries(firefoxPreferences).map(([name, value]) => `user_pref("${name}", ${value});\n`);
  const args = ["--headless", "--profile", ".", "--remote-debugging-port", "0"];
  const group = startGroup(firefoxCommand, args, { "user.js": lines.join("") });
  const address = () => /listening on (ws:\S+)\n/.exec(group.output())?.[1];
  await until(() => address() !== undefined, group.output);

  const socket = new WebSocket(`${address()}/session`);
  const answers = new EventTarget();
  socket.onmessage = ({ data }) => answers.dispatchEvent(new MessageEvent(`${JSON.parse(data).id}`, { data }));
  await once(socket, "open");
  let lastId = 0;
  async function call(method: string, params: object) {
    socket.send(JSON.stringify({ id: ++lastId, method, params }));
    const [{ data }] = await once(answers, `${lastId}`, { signal: AbortSignal.timeout(waitMaxMs) });
    const { result } = JSON.parse(data);
    if (result === undefined || result.type === "exception") throw new Error(`Firefox failed at ${method}: ${data}`);
    return result;
  }

  await call("session.new", { capabilities: { alwaysMatch: { acceptInsecureCerts: true } } });
  return {
    async open(url) {
      const { context } = await call("browsingContext.create", { type: "window" });
      const tab: Tab = {
        async evaluate(expression) {
          const params = { expression: outcomeOf(expression), target: { context }, awaitPromise: true };
          return parseOutcome((await call("script.evaluate", params)).result.value);
        },
        goto: (url) => call("browsingContext.navigate", { context, url, wait: "complete" }),
        reload: () => call("browsingContext.reload", { context, wait: "complete" }),
        click: (x, y) => call("input.performActions", { context, actions: clickActions(x, y) }),
        close: () => call("browsingContext.close", { context }),
      };
      await tab.goto(url);
      return tab;
    },
    close: group.end,
  };
}

async function driveWebKit(): Promise<Browser> {
  const [port] = await freePorts("127.0.0.1", 1);
  const group = startGroup("xvfb-run", ["-a", "WebKitWebDriver", "--host=127.0.0.1", `--port=${port}`]);
  const driver = `http://127.0.0.1:${port}`;
  await until(async () => (await fetch(`${driver}/status`).catch(() => undefined)) !== undefined, group.output);
  async function call(route: string, body: object, method = "POST") {
    const response = await fetch(`${driver}/session${route}`, { method, body: JSON.stringify(body) });
    const { value } = await response.json();
    if (!response.ok) throw new Error(`WebKit failed at ${route}: ${JSON.stringify(value)}\n${group.output()}`);
    return value;
  }

  const alwaysMatch = { acceptInsecureCerts: true, timeouts: { script: waitMaxMs } };
  const { sessionId } = await call("", { capabilities: { alwaysMatch } });
  const { value: firstWindow } = await (await fetch(`${driver}/session/${sessionId}/window`)).json();
  // A session has one current window, so commands take turns.
  let previous: Promise<unknown> = Promise.resolve();
  function callIn(handle: string, route: string, body: object, method?: string) {
    const answer = previous.then(async () => {
      await call(`/${sessionId}/window`, { handle });
      return await call(`/${sessionId}${route}`, body, method);
    });
    previous = answer.catch(() => {});
    return answer;
  }

  return {
    async open(url) {
      const { handle } = await callIn(firstWindow, "/window/new", { type: "window" });
      const tab: Tab = {
        async evaluate(expression) {
          const script = `${outcomeOf(expression)}.then(arguments[0])`;
          return parseOutcome(await callIn(handle, "/execute/async", { script, args: [] }));
        },
        goto: (url) => callIn(handle, "/url", { url }),
        reload: () => callIn(handle, "/refresh", {}),
        click: (x, y) => callIn(handle, "/actions", { actions: clickActions(x, y) }),
        close: () => callIn(handle, "/window", {}, "DELETE"),
      };
      await tab.goto(url);
      return tab;
    },
    close: group.end,
  };
}

function outcomeOf(expression: string): string {
  return `(async () => ({ value: await (${expression}) }))().catch((e) => ({ error: String(e) })).then(JSON.stringify)`;
}

function parseOutcome<Value>(outcome: string): Value {
  const { value, error } = JSON.parse(outcome);
  if (error !== undefined) throw new Error(`The page threw ${error}`);
  return value;
}

function clickActions(x: number, y: number): object[] {
  const move = { type: "pointerMove", x: Math.round(x), y: Math.round(y) };
  const actions = [move, { type: "pointerDown", button: 0 }, { type: "pointerUp", button: 0 }];
  return [{ type: "pointer", id: "mouse", actions }];
}

/** A browser is many processes, so it gets a process group. It inherits no proxy, display or home folder. */
function startGroup(command: string, args: readonly string[], files: Readonly<Record<string, string>> = {}) {
  const home = fs.mkdtempSync(path.join(os.tmpdir(), "tailrace-browser-"));
  for (const [name, text] of Object.entries(files)) fs.writeFileSync(path.join(home, name), text);
  const env = {
    PATH: process.env["PATH"],
    HOME: home,
    TMPDIR: home,
    // WebKit reports this as the language "C", which `Intl` rejects.
    LANG: "C.UTF-8",
    // Keep WebKit from asking the system whether it is online, and from emulating a GPU.
    GIO_USE_NETWORK_MONITOR: "base",
    WEBKIT_DISABLE_COMPOSITING_MODE: "1",
  };
  const child = spawn(command, args, { detached: true, cwd: home, env, stdio: ["ignore", "pipe", "pipe"] });
  let output = "";
  for (const pipe of [child.stdout, child.stderr]) {
    pipe.on("data", (text) => {
      output += text;
    });
  }
  const exited = once(child, "exit");
  const kill = () => child.pid && child.exitCode === null && child.signalCode === null && process.kill(-child.pid);
  process.once("exit", kill);
  return {
    output: () => output,
    async end() {
      kill();
      await exited;
      await fs.promises.rm(home, { recursive: true, force: true, maxRetries: 10 });
    },
  };
}
