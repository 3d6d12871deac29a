/**
 * Helpers for the system's Prometheus and promtool, and for the files of deploy/observability/.
 * @module
 */
import { spawnSync } from "node:child_process";
import * as fs from "node:fs";
import * as path from "node:path";
import { fileURLToPath } from "node:url";
import { parse } from "yaml";
import { ServerProcess } from "../../support/node-process.ts";
import { unless } from "../../support/skip.ts";

export const rulesFile = fileURLToPath(new URL("../../../deploy/helm/tailrace/rules.yaml", import.meta.url));

export const needsPrometheus = unless(spawnSync("promtool", ["--version"]).status === 0, "Prometheus is not installed");

export interface Rule {
  readonly alert?: string;
  readonly record?: string;
  readonly expr: string;
  readonly for?: string;
  readonly labels?: Readonly<Record<string, string>>;
  readonly annotations?: Readonly<Record<string, string>>;
}

export function shippedRules(): { groups: { name: string; rules: Rule[] }[] } {
  return parse(fs.readFileSync(rulesFile, "utf8"));
}

export function shippedAlerts(): (Rule & { alert: string })[] {
  return shippedRules()
    .groups.flatMap(({ rules }) => rules)
    .filter((rule): rule is Rule & { alert: string } => rule.alert !== undefined);
}

/** The output of `promtool check metrics`, except for the three gauges that prom-client names like counters. */
export function complaintsAbout(metrics: string): string[] {
  const { stdout, stderr } = spawnSync("promtool", ["check", "metrics"], { input: metrics, encoding: "utf8" });
  const known =
    /^nodejs_active_(handles|requests|resources)_total non-counter metrics should not have "_total" suffix$/;
  return `${stdout}${stderr}`.split("\n").filter((line) => line !== "" && !known.test(line));
}

export interface Sample {
  readonly metric: Readonly<Record<string, string>>;
  readonly value: readonly [seconds: number, value: string];
}

/** A server that scrapes nodes each second, as the job `tailrace`. */
export class Prometheus {
  readonly url: string;
  readonly #process: ServerProcess;

  private constructor(process: ServerProcess, url: string) {
    this.#process = process;
    this.url = url;
  }

  /** @param options.job More fields of the scrape configuration. */
  static async start(
    folder: string,
    urls: readonly string[],
    options: { readonly rules?: string; readonly job?: object } = {},
  ): Promise<Prometheus> {
    const file = path.join(folder, "prometheus.yaml");
    const targets = urls.map((url) => new URL(url).host);
    const configuration = {
      global: { scrape_interval: "1s", evaluation_interval: "1s" },
      rule_files: options.rules === undefined ? [] : [options.rules],
      scrape_configs: [{ job_name: "tailrace", static_configs: [{ targets }], ...options.job }],
    };
    fs.writeFileSync(file, JSON.stringify(configuration));
    const flags = [`--config.file=${file}`, `--storage.tsdb.path=${folder}/tsdb`, "--web.listen-address=127.0.0.1:0"];
    const server = new ServerProcess(["prometheus", ...flags]);
    const listening = /msg="Listening on" address=(\S+)[\s\S]*Server is ready/;
    const readyFirst = /Server is ready[\s\S]*msg="Listening on" address=(\S+)/;
    const addressIn = (output: string) => (listening.exec(output) ?? readyFirst.exec(output))?.[1];
    return new Prometheus(server, `http://${await server.until("it was ready", () => addressIn(server.output()))}`);
  }

  /** @throws {Error} The query is invalid. */
  async query(query: string): Promise<Sample[]> {
    const answer = await fetch(`${this.url}/api/v1/query?${new URLSearchParams({ query })}`);
    if (!answer.ok) throw new Error(`${query}: ${await answer.text()}`);
    return ((await answer.json()) as { data: { result: Sample[] } }).data.result;
  }

  async close(): Promise<void> {
    await this.#process.end("SIGKILL");
  }
}
