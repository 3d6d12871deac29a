/**
 * Raises the default timeout of `bun test` from 5 s. bunfig.toml has no setting for it, and `setDefaultTimeout` lasts
 * for one file, so this preloaded module calls it whenever Bun is about to load a test file.
 * @module
 */
import { setDefaultTimeout } from "bun:test";

/** A test that takes longer is hanging, even on a busy machine. It exceeds the wait of `until`, whose error says more. */
const timeoutMs = 120_000;

Bun.plugin({
  name: "default timeout",
  setup(build) {
    build.onResolve({ filter: /\.test\.ts$/ }, () => void setDefaultTimeout(timeoutMs));
  },
});
