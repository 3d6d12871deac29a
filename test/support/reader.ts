/**
 * A reader of the README and the guide, who types their commands and saves their programs in one folder.
 * @module
 */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import * as path from "node:path";
import { freePorts } from "../../src/cli/serve/free-ports.ts";
import { check, stepsIn, stepsOf } from "./console-steps.ts";
import { read } from "./doc-pages.ts";
import type { ServerProcess } from "./node-process.ts";
import { PageShell } from "./page-shell.ts";
import { createWebApp } from "./web-app.ts";

/** The API ports of `tailrace dev`, as the pages show them. A standalone node has the first one. */
const documentedPorts = ["8400", "8410", "8420"];

export class Reader {
  readonly shell: PageShell;
  /** The port that stands for each documented one. */
  readonly #ports = new Map<string, string>();

  /** @param folder The default has the client library installed. */
  constructor(folder = createWebApp()) {
    this.shell = new PageShell(folder);
  }

  /** Starts the page's `tailrace serve`. */
  async serve(page: string): Promise<ServerProcess> {
    const [port] = await freePorts("127.0.0.1", 1);
    const node = this.shell.spawn(`${this.shell.command(page, "tailrace serve")} --listen 127.0.0.1:${port}`);
    this.#usePorts([String(port)]);
    await node.ready(this.adapted("http://127.0.0.1:8400"));
    return node;
  }

  /** Starts the page's `tailrace dev`. */
  async dev(page: string, moreFlags = ""): Promise<ServerProcess> {
    const command = this.shell.command(page, "tailrace dev", { "tailrace dev": "tailrace dev --port 0" });
    const nodes = this.shell.spawn(`${command} ${moreFlags}`);
    const listed = () => [...nodes.output().matchAll(/^ {2}n\d {2}\S+:(\d+)$/gm)].map(([, port = ""]) => port);
    this.#usePorts(await nodes.until("its nodes were ready", () => (listed().length === 3 ? listed() : undefined)));
    return nodes;
  }

  /** Runs each command in the console blocks of a page or chapter, and compares its output with the page's. */
  async follow(page: string, chapter?: string): Promise<void> {
    const text = read(path.join("docs", page));
    const steps = chapter === undefined ? stepsOf(text) : stepsIn(text, chapter);
    assert.ok(steps.length > 0, `${page} has no commands`);
    for (const step of steps) {
      const command = this.adapted(step.command);
      if (command.startsWith("export ")) {
        for (const [, name = "", value] of command.matchAll(/(\w+)="?([^\s"]+)/g)) {
          this.shell.env[name] = value?.replace("$PWD", this.shell.folder);
        }
      } else await check(step, command, this.shell.env, this.shell.folder);
      this.shell.markRun(page, step.command);
    }
  }

  /** Saves each TypeScript block of a page, under the name in its first line. */
  save(page: string): void {
    for (const [, code = ""] of read(path.join("docs", page)).matchAll(/^```ts\n(.*?)^```$/gms)) {
      const name = /^\/\/ (\S+\.ts)\n/.exec(code)?.[1] ?? assert.fail(`${page} has a program without a name`);
      fs.writeFileSync(path.join(this.shell.folder, name), this.adapted(code));
    }
  }

  /** Chooses a free port that stands for the documented port of a page's own server. */
  async replacePort(documented: string): Promise<string> {
    const port = String(await freePorts("127.0.0.1", 1));
    this.#ports.set(documented, port);
    return port;
  }

  /** Replaces the documented ports. */
  adapted(text: string): string {
    return text.replace(/(?<=127\.0\.0\.1:|localhost:)\d+/g, (port) => this.#ports.get(port) ?? port);
  }

  #usePorts(ports: readonly string[]): void {
    for (const [at, port] of ports.entries()) this.#ports.set(documentedPorts[at] ?? "", port);
    this.shell.env["TAILRACE_SERVER"] = this.adapted("http://127.0.0.1:8400");
  }
}
