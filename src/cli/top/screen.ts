/**
 * Takes over the terminal for a live view. Restores its content, cursor and line editing when the process exits.
 * @module
 */
import * as fs from "node:fs";
import { exitCodes } from "../common/exit.ts";
import { redrawn, usesColor } from "../common/terminal.ts";
import type { Window } from "./layout.ts";

/** Switches to the alternate screen, hides the cursor, and turns off line wrapping. */
const enterCodes = "\u001b[?1049h\u001b[?25l\u001b[?7l";
const leaveCodes = "\u001b[?7h\u001b[?25h\u001b[?1049l";
const [controlC, controlZ] = ["\u0003", "\u001a"];

export class Screen {
  #draw: (window: Window) => string = () => "";
  #isEntered = false;

  /** Takes over the terminal. `q` and Ctrl-C end the process. */
  constructor() {
    process.once("exit", () => this.leave());
    process.stdout.on("resize", () => this.#redraw());
    process.on("SIGCONT", () => this.#enter());
    this.#enter();
    if (process.stdin.isTTY) process.stdin.on("data", (keys) => this.#pressed(String(keys)));
  }

  /** @param draw Called now, and when the size changes. */
  show(draw: (window: Window) => string): void {
    this.#draw = draw;
    this.#redraw();
  }

  leave(): void {
    if (!this.#isEntered) return;
    this.#isEntered = false;
    try {
      if (process.stdin.isTTY) process.stdin.setRawMode(false);
      fs.writeSync(1, leaveCodes);
    } catch {
      // The terminal is gone.
    }
  }

  #enter(): void {
    this.#isEntered = true;
    if (process.stdin.isTTY) process.stdin.setRawMode(true);
    process.stdout.write(enterCodes);
    this.#redraw();
  }

  /** Handles Ctrl-C and Ctrl-Z as well as `q`, because a terminal in raw mode doesn't turn keys into signals. */
  #pressed(keys: string): void {
    if (keys.includes(controlC)) process.exit(exitCodes.interrupted);
    if (keys.includes("q")) process.exit(exitCodes.ok);
    if (!keys.includes(controlZ)) return;
    this.leave();
    // Signal the whole process group, as the terminal would: it may include npx and a shell.
    process.kill(0, "SIGTSTP");
  }

  #redraw(): void {
    if (!this.#isEntered) return;
    // A terminal without a size reports 0. Leave the last row and column unused: writing to the last row would scroll,
    // and `redrawn` would erase the last column.
    const [columns, rows] = [(process.stdout.columns || 80) - 1, (process.stdout.rows || 24) - 1];
    process.stdout.write(redrawn(this.#draw({ columns, rows, hasColor: usesColor() })));
  }
}
