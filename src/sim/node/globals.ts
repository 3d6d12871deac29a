/**
 * The client and the libraries take time and randomness from globals. This module replaces those for one run.
 * @module
 */
import { hash } from "node:crypto";
import type { Timer } from "../../host/clock.ts";
import { Callers } from "../../server/service/auth/callers.ts";
import type { World } from "./world.ts";

/** Stands in for an administrator's certificate, because the simulated network has no TLS. */
export const administratorHeader = "simulated-administrator";

const administrator = {
  subject: { name: "cert:admin", roles: [], isAdministrator: true },
  expiresAtMicros: Number.MAX_SAFE_INTEGER,
};
const { identify } = Callers.prototype;

/** Returns a function that restores the globals. */
export function patchGlobals(world: World): () => void {
  const random = world.randomFor("globals");
  const nowMs = () => world.current.nowMicros() / 1000;
  const start = (delayMs: number, wake: () => void, repeats: boolean) => {
    const process = world.current;
    const fire = () => {
      if (repeats) timer = process.after(delayMs, fire);
      wake();
    };
    let timer = process.after(delayMs, fire);
    const handle = { cancel: () => timer.cancel(), ref: () => handle, unref: () => handle };
    return handle;
  };
  const timerOf =
    (repeats: boolean) =>
    (wake: (...args: unknown[]) => void, delayMs = 0, ...args: unknown[]) =>
      start(delayMs, () => wake(...args), repeats);
  const clear = (timer: Timer | undefined) => timer?.cancel();
  const undo = [
    replace(Date, { now: nowMs }),
    replace(globalThis, {
      Date: new Proxy(Date, { construct: (real, args) => Reflect.construct(real, args.length > 0 ? args : [nowMs()]) }),
      setTimeout: timerOf(false),
      setInterval: timerOf(true),
      clearTimeout: clear,
      clearInterval: clear,
      setImmediate: (work: () => void) => world.current.nextIteration(work),
      fetch: () => world.fail(`${world.current.name} calls fetch`),
    }),
    replace(performance, { now: () => world.nowMs }),
    replace(Math, { random: () => random.fraction() }),
    replace(AbortSignal, {
      // Bun keeps the real ones alive while they have listeners, and with them the whole run.
      any(signals: readonly AbortSignal[]) {
        const controller = new AbortController();
        for (const signal of signals) {
          if (signal.aborted) controller.abort(signal.reason);
          else signal.addEventListener("abort", () => controller.abort(signal.reason));
        }
        return controller.signal;
      },
      timeout(delayMs: number) {
        const controller = new AbortController();
        start(delayMs, () => controller.abort(new DOMException("The operation timed out.", "TimeoutError")), false);
        return controller.signal;
      },
    }),
    replace(crypto, {
      getRandomValues(view: ArrayBufferView) {
        new Uint8Array(view.buffer, view.byteOffset, view.byteLength).set(random.bytes(view.byteLength));
        return view;
      },
      randomUUID: () =>
        Buffer.from(random.bytes(16))
          .toString("hex")
          .replace(/(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-"),
    }),
    replace(Callers.prototype, {
      identify(this: Callers, credentials: Parameters<Callers["identify"]>[0]) {
        return credentials.header(administratorHeader) ? administrator : identify.call(this, credentials);
      },
    }),
    // The real one runs on another thread.
    replace(crypto.subtle, {
      digest: async (_: string, bytes: Uint8Array) => new Uint8Array(hash("sha256", bytes, "buffer")).buffer,
    }),
  ];
  return () => {
    for (const restore of undo) restore();
  };
}

function replace(target: object, members: Record<string, unknown>): () => void {
  const before = Object.keys(members).map((name) => [name, Object.getOwnPropertyDescriptor(target, name)] as const);
  for (const [name, value] of Object.entries(members)) {
    Object.defineProperty(target, name, { value, configurable: true, writable: true });
  }
  return () => {
    for (const [name, descriptor] of before) {
      if (descriptor) Object.defineProperty(target, name, descriptor);
      else Reflect.deleteProperty(target, name);
    }
  };
}
