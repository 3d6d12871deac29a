/**
 * The web APIs that the client needs, and that some runtimes lack, above all React Native.
 * @module
 */
import { isWorkerd } from "./sharing.ts";

/**
 * Fails early, because within a call a missing API would look like a broken connection, and be retried.
 * @param paths Such as `URL.canParse`.
 */
export function checkApis(action: string, paths: readonly string[]): void {
  const missing = paths.filter((path) => !path.split(".").reduce((parent, name) => parent?.[name], Object(globalThis)));
  if (missing.length === 0) return;
  throw new TypeError(
    `Cannot ${action}: this runtime lacks ${missing.join(", ")}. Add a polyfill, or use HTTPS in a page`,
  );
}

/**
 * Gives signals the standard's `reason` and `throwIfAborted` if they lack them. It changes the global classes, because
 * reasons must also pass through the signals of the application, of libraries and of `AbortSignal.any`.
 */
export function completeSignals(): void {
  // workerd has both, and allows no controller outside a request.
  if (isWorkerd) return;
  const abortError = () => Object.assign(new Error("aborted"), { name: "AbortError" });
  AbortSignal.prototype.throwIfAborted ??= function (this: AbortSignal) {
    if (this.aborted) throw this.reason ?? abortError();
  };
  const probe = new AbortController();
  const { abort } = probe;
  probe.abort(probe);
  if (probe.signal.reason === probe) return;
  AbortController.prototype.abort = function (this: AbortController, value: unknown = abortError()) {
    if (!this.signal.aborted) Object.defineProperty(this.signal, "reason", { value, configurable: true });
    abort.call(this, value);
  };
}
