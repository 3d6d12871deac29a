import assert from "node:assert/strict";
import type { Credential } from "./secured-node.ts";

/** Texts that no output may contain. */
export class Secrets {
  readonly #texts: string[] = [];

  /** Returns a unique text. */
  next(): string {
    const text = `geheim${this.#texts.length.toString(36)}x`;
    this.#texts.push(text);
    return text;
  }

  /** Returns a unique text in base64, for a bytes field in JSON. */
  nextBase64(): string {
    return Buffer.from(this.next()).toString("base64");
  }

  /** Returns a record that consists of secrets. */
  nextRecord() {
    const headers = [{ name: "token", value: this.nextBase64() }];
    return { key: this.nextBase64(), value: this.nextBase64(), headers };
  }

  /** Returns headers that callers or proxies may send. */
  nextHeaders(): Record<string, string> {
    return {
      cookie: `__Host-tailrace=${this.next()}; session=${this.next()}`,
      "x-api-key": this.next(),
      "x-forwarded-for": this.next(),
      "proxy-authorization": `Basic ${this.next()}`,
    };
  }

  add(...texts: readonly string[]): void {
    this.#texts.push(...texts);
  }

  /** Adds the parts of a credential's JWT that nobody else may see. Returns the credential. */
  addToken(credential: Credential): Credential {
    this.add(...(credential.headers["authorization"]?.split(/[ .]/).slice(2) ?? []));
    return credential;
  }

  /** @param outputs The texts of each output, by its name. */
  assertHiddenIn(outputs: Readonly<Record<string, readonly string[]>>): void {
    for (const [output, texts] of Object.entries(outputs)) {
      const all = texts.join("\n");
      const shown = this.#texts.filter(
        (text) => all.includes(text) || all.includes(Buffer.from(text).toString("base64")),
      );
      const where = shown.slice(0, 3).map((text) => texts.find((each) => each.includes(text))?.slice(0, 500));
      assert.deepEqual(shown, [], `${output}: ${where.join("\n")}`);
    }
  }
}
