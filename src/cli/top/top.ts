/**
 * `tailrace top`: samples the cluster at an interval, and shows each update on the screen or prints it.
 * @module
 */

import { setTimeout as sleep } from "node:timers/promises";
import { Code } from "@connectrpc/connect";
import { type NodeClient, RequestError } from "../../client/index.ts";
import { type Sample, type View, viewOf } from "../../cluster/diagnosis/view.ts";
import { reachableFirst, withCluster } from "../common/cluster-connection.ts";
import type { ClientOptions } from "../common/declare.ts";
import { notice } from "../common/notice.ts";
import { jsonLine, standardOutput } from "../common/output.ts";
import { exitOnSignals } from "../common/stop-signal.ts";
import { isTerminal, usesColor } from "../common/terminal.ts";
import { whyOf } from "../debug/nodes.ts";
import { layout } from "./layout.ts";
import { Sampler } from "./sampler.ts";
import { Screen } from "./screen.ts";

interface TopOptions extends ClientOptions {
  /** Milliseconds. */
  readonly interval: number;
  readonly once?: boolean;
}

interface Display {
  update(view: View): void | Promise<void>;
  /** Reports that no node answers. */
  alarm(text: string): void;
  close(): void;
}

/**
 * Runs until the process ends, or for one update with `--once`.
 * @throws {RequestError} No node answers, and waiting won't help.
 */
export async function top(options: TopOptions): Promise<void> {
  exitOnSignals();
  const addresses = await reachableFirst(options.server);
  const show = (client: NodeClient) => showSamples(new Sampler(client, addresses[0]), options);
  await withCluster(addresses, show, { discovers: !options.once });
}

async function showSamples(sampler: Sampler, options: TopOptions): Promise<void> {
  // Sample before taking over the screen, so that a wrong address prints an ordinary error.
  let last = await sampler.sample();
  const isLive = isTerminal() && !options.once && !options.json;
  const display = isLive ? liveDisplay(viewOf(last, undefined)) : printingDisplay(options);
  try {
    for (;;) {
      await sleep(options.interval);
      let sample: Sample;
      try {
        sample = await sampler.sample();
      } catch (error) {
        if (options.once || !isTransient(error)) throw error;
        display.alarm(`no node answers, trying again: ${whyOf(error)}`);
        continue;
      }
      await display.update(viewOf(sample, last));
      if (options.once) return;
      last = sample;
    }
  } finally {
    display.close();
  }
}

function isTransient(error: unknown): error is RequestError {
  if (!(error instanceof RequestError)) return false;
  return error.code !== Code.Unauthenticated && error.code !== Code.PermissionDenied;
}

function liveDisplay(first: View): Display {
  const screen = new Screen();
  let shown = first;
  const update = (view: View) => {
    shown = view;
    screen.show((window) => layout(view, window));
  };
  update(first);
  return { update, alarm: (text) => screen.show((window) => layout(shown, window, text)), close: () => screen.leave() };
}

function printingDisplay({ json, once }: TopOptions): Display {
  const output = standardOutput();
  const columns = (process.stdout.isTTY && process.stdout.columns) || Infinity;
  const text = (view: View) => `${layout(view, { columns, rows: Infinity, hasColor: usesColor() })}${once ? "" : "\n"}`;
  let isAlarmed = false;
  return {
    update(view) {
      isAlarmed = false;
      return output.write(json ? jsonLine(view) : text(view));
    },
    alarm(why) {
      if (!isAlarmed) notice(why);
      isAlarmed = true;
    },
    close() {},
  };
}
