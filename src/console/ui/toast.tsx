import type { VNode } from "preact";
import { Store, useStore } from "../core/store.ts";

const shownMs = 5_000;

const latest = new Store<{ readonly text: string } | undefined>(undefined);

/** Confirms a finished action. A newer message replaces the one that is shown. */
export function toast(text: string): void {
  const message = { text };
  latest.set(message);
  setTimeout(() => latest.value === message && latest.set(undefined), shownMs);
}

export function Toasts(): VNode {
  const message = useStore(latest);
  return (
    <div class="toasts" role="status">
      {message && <p class="toast">{message.text}</p>}
    </div>
  );
}
