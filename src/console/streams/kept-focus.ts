import { useLayoutEffect } from "preact/hooks";

/** If a render of the calling component removes the focused element, moves the focus to the page's content. */
export function useKeptFocus(): void {
  const focused = document.activeElement;
  useLayoutEffect(() => {
    const isLost = focused?.isConnected === false && document.activeElement === document.body;
    if (isLost) document.querySelector("main")?.focus({ preventScroll: true });
  });
}
