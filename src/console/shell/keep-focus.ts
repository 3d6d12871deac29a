/**
 * Keeps the keyboard's focus nearby when the focused element goes away, such as a deleted row: its card or dialog takes
 * the focus, or else `main`. Returns the function that ends this.
 */
export function keepFocus(main: HTMLElement): () => void {
  let focused: { readonly element: Element; readonly container: HTMLElement | null } | undefined;
  function remember({ target }: Event): void {
    if (target instanceof Element) focused = { element: target, container: target.closest("dialog, .card") };
  }
  const observer = new MutationObserver(() => {
    if (focused === undefined || focused.element.isConnected || document.activeElement !== document.body) return;
    const heir = focused.container?.isConnected ? focused.container : main;
    heir.tabIndex = -1;
    heir.focus({ preventScroll: true });
  });
  main.addEventListener("focusin", remember);
  observer.observe(main, { childList: true, subtree: true });
  return () => {
    main.removeEventListener("focusin", remember);
    observer.disconnect();
  };
}
