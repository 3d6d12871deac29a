/**
 * A reader of Server-Sent Events that doesn't reconnect, and helpers for REST tests.
 * @module
 */
import assert from "node:assert/strict";
import { until } from "./until.ts";

export interface ServerEvent {
  readonly type: string;
  /** The last id so far, as in a browser. */
  readonly id: string;
  // biome-ignore lint/suspicious/noExplicitAny: tests compare whatever JSON arrives.
  readonly data: any;
}

export class EventReader {
  readonly events: ServerEvent[] = [];
  readonly response: Response;
  /** Resolves when the response is complete or aborted. */
  readonly ended: Promise<void>;
  /** The longest time without a byte. */
  longestSilenceMs = 0;
  hasEnded = false;
  readonly #abort: AbortController;

  private constructor(response: Response, abort: AbortController) {
    this.response = response;
    this.#abort = abort;
    this.ended = this.#read()
      .catch(() => {})
      .then(() => {
        this.hasEnded = true;
      });
  }

  static async open(url: string, headers: Record<string, string> = {}, call = fetch): Promise<EventReader> {
    const abort = new AbortController();
    const response = await call(url, { headers: { accept: "text/event-stream", ...headers }, signal: abort.signal });
    if (response.status !== 200) assert.fail(`status ${response.status}: ${await response.text()}`);
    return new EventReader(response, abort);
  }

  /** The values of the records so far. */
  get values(): unknown[] {
    return this.of("message").map(({ data }) => data.value);
  }

  get lastId(): string {
    return this.events.at(-1)?.id ?? "";
  }

  of(type: string): ServerEvent[] {
    return this.events.filter((event) => event.type === type);
  }

  /** Waits for at least `count` events of a type. */
  async next(type: string, count = 1): Promise<ServerEvent[]> {
    await until(
      () => this.of(type).length >= count,
      () => JSON.stringify(this.events.slice(-10)),
    );
    return this.of(type);
  }

  async close(): Promise<void> {
    this.#abort.abort();
    await this.ended;
  }

  async #read(): Promise<void> {
    const decoder = new TextDecoder();
    let rest = "";
    let id = "";
    let lastMs = performance.now();
    for await (const chunk of this.response.body ?? []) {
      this.longestSilenceMs = Math.max(this.longestSilenceMs, performance.now() - lastMs);
      lastMs = performance.now();
      const blocks = (rest + decoder.decode(chunk, { stream: true })).split("\n\n");
      rest = blocks.pop() ?? "";
      for (const block of blocks) {
        const field = (name: string) =>
          block
            .split("\n")
            .find((line) => line.startsWith(`${name}: `))
            ?.slice(name.length + 2);
        id = field("id") ?? id;
        this.events.push({ type: field("event") ?? "message", id, data: JSON.parse(field("data") ?? "null") });
      }
      if (this.#abort.signal.aborted) return;
    }
  }
}

/** An event id without the digests of its positions. */
export function withoutDigests(id: string): string {
  return id.replaceAll(/\.[0-9a-f]{16}/g, "");
}

/** A REST call that must succeed. Returns its JSON. @param path The part after `/v1/streams/`. */
export async function restCall(url: string, method: string, path: string, body?: string | Uint8Array<ArrayBuffer>) {
  const response = await fetch(`${url}/v1/streams/${path}`, { method, body: body ?? null });
  const text = await response.text();
  assert.ok(response.ok, `${method} ${path}: ${text}`);
  return JSON.parse(text);
}

/** Appends the values as one batch. Returns the id of the stream. */
export async function appendLines(url: string, stream: string, ...values: readonly unknown[]): Promise<string> {
  const response = await fetch(`${url}/v1/streams/${stream}/records`, {
    method: "POST",
    headers: { "content-type": "application/x-ndjson" },
    body: values.join("\n"),
  });
  const text = await response.text();
  assert.ok(response.ok, text);
  return JSON.parse(text).streamId;
}

/** Values that would break an encoding that doesn't escape them properly. */
export const hostileValues: readonly Uint8Array<ArrayBuffer>[] = [
  ...[
    "a\rb",
    "a\r\n\r\nid: 9\r\nevent: end\r\ndata: fake",
    "\n\n",
    "last\n",
    "",
    " ",
    "\0",
    "\ufeffmarked",
    "\u2028\u2029\u0085",
  ],
  ...["<script>alert(1)</script>", '"\\', "9007199254740993", '{"n":\r\n18446744073709551617}', "😀"],
]
  .map((text) => new TextEncoder().encode(text))
  .concat([Uint8Array.of(0xff, 0xfe), Uint8Array.of(0x61, 0xc3), Uint8Array.of(0xed, 0xa0, 0x80)]);

/** The bytes of a record in the form `text`. */
export function bytesOf(record: { value?: string; valueBase64?: string }): Uint8Array {
  return new Uint8Array(
    record.value === undefined ? Buffer.from(record.valueBase64 ?? "?", "base64") : Buffer.from(record.value),
  );
}
