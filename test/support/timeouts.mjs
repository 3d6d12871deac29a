/**
 * Raises the default timeout of `bun test` from 5 s. bunfig.toml has no setting for it, and `setDefaultTimeout` lasts
 * for one file, so this preloaded module calls it whenever Bun is about to load a test file.
 *
 * It also tells the runner what a timeout may conceal, so that the runner doesn't run such a file again.
 * @module
 */
import { afterAll, setDefaultTimeout } from "bun:test";
import { AssertionError } from "node:assert";
import { unmetConditions } from "./until.ts";

/** A test that takes longer is hanging, even on a busy machine. It exceeds the wait of `until`, whose error says more. */
const timeoutMs = 120_000;

Bun.plugin({
  name: "default timeout",
  setup(build) {
    build.onResolve({ filter: /\.test\.ts$/ }, () => void setDefaultTimeout(timeoutMs));
  },
});

// A test continues after its timeout, and `node:test` discards what it throws then. Each AssertionError sets `code`.
let failedAssertion;
Object.defineProperty(AssertionError.prototype, "code", {
  set(value) {
    Object.defineProperty(this, "code", { value, enumerable: true, writable: true, configurable: true });
    failedAssertion = this.message;
  },
});

afterAll(() => {
  for (const { what } of unmetConditions) console.log(`# unmet: the wait for ${what}`);
  if (failedAssertion !== undefined) console.log(`# unmet: an assertion: ${failedAssertion.split("\n")[0]}`);
});
